//! DescribeBalancer, API key 20003. It is [private to Ottla](crate::PrivateKey).

use crate::{Message, Str};

/// Describes the balancer's loop on the broker that receives the request.
#[derive(Message, Clone, Debug, PartialEq)]
#[message(request, key = 20003, versions = "0", flexible = "0+")]
pub struct DescribeBalancerRequest {}

/// The response to [`DescribeBalancerRequest`].
#[derive(Message, Clone, Debug, PartialEq)]
#[message(response, key = 20003, versions = "0", flexible = "0+")]
pub struct DescribeBalancerResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    /// The result of the last round, or null if the loop is not running on this broker or has not finished a round.
    pub round: Option<BalancerRound>,
}

/// The loop's status, which also depends on what it remembers from earlier rounds.
#[derive(Message, Clone, Debug, PartialEq)]
pub struct BalancerRound {
    /// `off`, `balanced`, `moving`, `waiting` or `stalled`.
    pub state: Str,
    pub reason: Str,
    /// The bytes that the moves in progress and the planned moves still have to copy.
    pub bytes_left: i64,
}
