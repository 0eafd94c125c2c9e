//! The interface of this format. It rejects every schema.

use serde_json::Value;

use crate::format::{Import, Incompatibility, Origin, PayloadError, Policy, SchemaError};
use crate::limits::{Budget, OverBudget};

#[derive(Debug)]
pub struct JsonSchema(String);

fn missing() -> PayloadError {
    PayloadError("this format is not supported".to_owned())
}

impl JsonSchema {
    pub fn parse(_text: &str, _imports: &[Import<'_>], _origin: Origin) -> Result<Self, SchemaError> {
        Err(SchemaError(missing().0))
    }
    pub fn sketch(_text: &str) -> String {
        String::new()
    }
    pub fn text(&self) -> String {
        self.0.clone()
    }
    pub fn normalized(&self) -> String {
        self.0.clone()
    }
    pub fn identity(&self) -> String {
        self.0.clone()
    }
    pub fn record_name(&self) -> Option<&str> {
        None
    }
    pub fn check_reads(
        &self,
        _writer: &Self,
        _policy: Policy,
        _budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, OverBudget> {
        Err(OverBudget)
    }
    pub fn validate(&self, _payload: &[u8]) -> Result<(), PayloadError> {
        Err(missing())
    }
    pub fn decode(&self, _payload: &[u8]) -> Result<Value, PayloadError> {
        Err(missing())
    }
    pub fn encode(&self, _value: &Value, _out: &mut Vec<u8>) -> Result<(), PayloadError> {
        Err(missing())
    }
}
