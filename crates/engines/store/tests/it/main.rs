//! Tests of the stores through their public interface. The black-box suite `object_stores` runs [`contract`] on real
//! servers.

mod bucket;
mod checksums;
mod contract;
mod directory;
mod imitation;
mod memory;
mod transfers;
