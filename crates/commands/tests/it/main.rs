//! The parsers and formats of the commands. The tests of `ottla-cli` run whole commands.

mod internals;
