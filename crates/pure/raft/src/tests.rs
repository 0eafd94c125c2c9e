//! The machine under test: scenarios as text, and random schedules with deliberate faults.

mod first_election;
mod scenarios;
mod schedules;
mod snapshots;
mod world;
