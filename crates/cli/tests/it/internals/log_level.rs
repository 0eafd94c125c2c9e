//! The root level in Strimzi's logging config.

use ottla::internals::root_level;

#[test]
fn root_level_is_read_in_each_of_its_forms() {
    for text in [
        "logger.kafka.level = DEBUG\nrootLogger.level = WARN ",
        "rootLogger = warn, STDOUT",
        "rootLogger.level=${env:NO_SUCH_VARIABLE:-WARN}",
        "property.level=Warn\r\nrootLogger.level=${level}\r\n",
    ] {
        assert_eq!(root_level(text), Ok("WARN"), "{text}");
    }
    assert_eq!(root_level("rootLogger.level=loud"), Err("loud is not a level".into()));
    assert!(root_level("logger.kafka.level=DEBUG").is_err());
}
