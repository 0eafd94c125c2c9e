//! Tests of single modules, under their paths. As unit tests, they would compile the crate a second time.

mod connect;
mod consume {
    mod format;
    mod range;
}
mod dump {
    mod output;
}
mod escape;
mod exit;
mod features;
mod offsets;
mod perf {
    mod histogram;
}
mod plan_file;
mod produce {
    mod envelope;
    mod input;
}
mod progress;
mod quorum;
mod reassign;
mod records;
mod registry_option;
mod schemas {
    mod file;
}
mod scripts {
    mod broker_api_versions;
    mod cluster;
    mod configs;
    mod console {
        mod deserializer;
        mod internal;
        mod reader;
    }
    mod consumer_perf_test;
    mod date_format;
    mod e2e_latency;
    mod get_offsets;
    mod groups {
        mod reset;
    }
    mod java;
    mod log_dirs;
    mod metadata_quorum;
    mod options;
    mod producer_perf_test {
        mod payloads;
        mod report;
    }
    mod record_json;
    mod table;
}
mod select;
mod table;
mod text;
mod topics;
