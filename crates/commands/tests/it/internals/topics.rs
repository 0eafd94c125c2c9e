use ottla_commands::internals::assignment;

#[test]
fn assignment_has_colons_between_replicas_and_commas_between_partitions() {
    assert_eq!(assignment("1:2,2:3").unwrap(), [[1, 2], [2, 3]]);
    assert_eq!(assignment("7").unwrap(), [[7]]);
    for wrong in ["", "1:", "a", "1;2", "-1"] {
        assert!(assignment(wrong).is_err(), "{wrong}");
    }
}
