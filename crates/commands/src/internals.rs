//! The private items that this crate's tests use.

pub use crate::connect::{CONTROLLERS, SERVERS, with_port};
pub use crate::consume::format::{Field, Part, Template};
pub use crate::consume::range::{Range, Stop, parse, start, stop};
pub use crate::dump::output::{bytes_value, readable};
pub use crate::escape::{Guarded, line};
pub use crate::features::level;
pub use crate::offsets::At;
pub use crate::plan_file::{InvalidRow, Plan, format, parse as plan_file_parse};
pub use crate::produce::envelope::read;
pub use crate::produce::input::{Input, OwnedRecord, Text, unescape};
pub use crate::progress::bar;
pub use crate::quorum::endpoint;
pub use crate::reassign::write_rollback;
pub use crate::registry_option::is_loopback;
pub use crate::schemas::file::{format as file_format, reference};
pub use crate::scripts::broker_api_versions::lines;
pub use crate::scripts::cluster::{Node, endpoints};
pub use crate::scripts::configs::pairs;
pub use crate::scripts::console::deserializer::named;
pub use crate::scripts::console::internal::Internal;
pub use crate::scripts::console::reader::{Line, LineReader};
pub use crate::scripts::consumer_perf_test::Progress;
pub use crate::scripts::date_format::format as date_format_format;
pub use crate::scripts::e2e_latency::summary;
pub use crate::scripts::get_offsets::Filter;
pub use crate::scripts::groups::reset::time_of_java;
pub use crate::scripts::java::{class, double, exception, hash_order};
pub use crate::scripts::log_dirs::to_json;
pub use crate::scripts::metadata_quorum::{
    controller_id, endpoints as metadata_quorum_endpoints, metadata_directory,
};
pub use crate::scripts::producer_perf_test::payloads::{Payloads, split};
pub use crate::scripts::producer_perf_test::report::Period;
pub use crate::scripts::record_json::text;
pub use crate::scripts::table::{line as table_line, width};
pub use crate::select::{pair, partitions};
pub use crate::text::{Lines, LoneCr};
pub use crate::topics::assignment;
