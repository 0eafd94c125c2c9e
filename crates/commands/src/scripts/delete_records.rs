//! `kafka-delete-records`: deletes the records before the offsets in a JSON file.

use ottla_admin::partition_file;
use ottla_client::blocking::block_on;

use super::options::{Exit, Options, Outcome};
use super::{java, session};

pub const OPTIONS: &str = r#"
    --offset-json-file <file>  Required: {"partitions": [{"topic": "t", "partition": 0, "offset": 7}]}; -1 deletes all
"#;

pub fn run(options: &Options) -> Outcome {
    options.require(&["bootstrap-server", "offset-json-file"])?;
    let admin = session::open(options)?;
    let offsets = partition_file::parse_offsets(&session::text_of(options, "offset-json-file")?)
        .map_err(|error| Exit::Failed(error.to_string()))?;
    println!("Executing records delete operation");
    let results = block_on(admin.delete_records_of(&offsets));
    println!("Records delete operation completed:");
    // Apache Kafka's tool exits with 0 even if every partition fails.
    for (partition, result) in results {
        match result {
            Ok(start) => println!("partition: {partition}\tlow_watermark: {start}"),
            Err(error) => println!("partition: {partition}\terror: {}", java::exception(&error)),
        }
    }
    Ok(())
}
