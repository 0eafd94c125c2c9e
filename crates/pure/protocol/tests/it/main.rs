//! The codec against real bytes, against itself, against other implementations, and against hostile bytes.

#[cfg(feature = "other-codecs")]
mod differential;
mod frames;
mod golden;
mod hostile;
mod internal;
mod internals;
mod limits;
mod random;
mod round_trip;
