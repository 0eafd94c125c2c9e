//! Tests of single modules, under their paths. As unit tests, they would compile the crate a second time.

mod acls;
mod balancer {
    mod can_stop;
}
mod configs {
    mod redact;
    mod risks;
}
mod decode;
mod filter {
    mod condition;
    mod document;
    mod number;
}
mod groups;
mod health;
mod health_notes;
mod load {
    mod clients;
    mod history;
}
mod partition_file;
mod pattern;
mod quantity;
mod quorum;
mod reassign {
    mod file;
    mod rebalance;
    mod repairs;
}
mod scrub {
    mod findings;
    mod loss;
}
mod streams;
mod tiering;
mod time_lag;
mod topics;
mod units;
mod utc;
