//! Tests of single modules, under their paths. As unit tests, they would compile the crate a second time.

mod api {
    mod envelope;
    mod handlers {
        mod cluster {
            mod diagnose {
                mod metrics;
            }
        }
        mod records {
            mod fetch {
                mod coalescing;
                mod consumer;
            }
            mod produce;
        }
        mod shared {
            mod leaders;
        }
        mod transactions {
            mod list_transactions;
        }
    }
    mod long_poll;
    mod table;
    mod throttle_time;
}
mod authorizer;
mod broker {
    mod auto_topics;
    mod coordinator_runtime;
    mod departures;
    mod fetch_session;
    mod lag {
        mod cache;
    }
    mod log_dirs {
        mod moves;
        mod requested;
        mod withdrawals;
    }
    mod mirror {
        mod source;
        mod throttle;
    }
    pub mod partition {
        mod eligible;
        pub mod replica;
        mod settings;
        mod shard;
        mod table;
    }
    mod peers {
        mod batches;
    }
    mod remote_replication {
        mod probe;
    }
    mod replication {
        mod fetcher_count;
        mod isr_changes;
        mod quota;
    }
    mod session;
    mod share_leader {
        mod batch_cache;
        mod span_budget;
    }
    mod ticks;
}
mod config;
mod controller {
    mod events {
        mod replay;
    }
    mod known_controllers;
    mod stepped;
}
mod counters {
    mod clients;
    mod connection;
    mod load;
    mod requests;
    mod traffic;
}
mod metadata;
mod metrics {
    mod groups;
    mod recent;
}
mod negotiation;
mod net {
    mod descriptors;
    mod limits;
}
mod quorum;
mod quotas {
    mod meters;
}
mod security {
    mod users;
}
mod services {
    mod access;
}
mod storage {
    mod scram;
}
mod telemetry;
