use ottla_model::ErrorCode;
use ottla_server::broker::peers::{CallKey, Dispatch};
use ottla_server::internals::{Erased, IN_FLIGHT_MAX, Queue, Queued, Replies, complete};
use tokio::sync::oneshot;

fn call(producer: i64, entries: usize) -> (Queued, oneshot::Receiver<Result<Erased, ErrorCode>>) {
    let (recipient, reply) = oneshot::channel();
    (Queued { key: CallKey::Producer(producer), entries, call: Box::new(producer), recipient }, reply)
}

fn number(value: Erased) -> i64 {
    *value.downcast().unwrap()
}

#[test]
fn call_starts_a_sender_while_a_slot_is_free_unless_it_joins_a_yielding_one() {
    for (dispatch, senders) in [(Dispatch::Promptly, IN_FLIGHT_MAX), (Dispatch::AfterYield, 1)] {
        let mut queue = Queue::default();
        assert_eq!((0..9).filter(|id| queue.push(call(*id, 1).0, dispatch)).count(), senders);
    }
}

#[test]
fn calls_share_a_request_unless_it_is_full_or_a_key_repeats_or_they_are_withdrawn() {
    let calls = [(1, 1), (2, 1), (1, 1), (3, 9), (4, 11), (5, 1), (6, 1)];
    let (unsent, mut replies): (_, Vec<_>) = calls.into_iter().map(|(id, size)| call(id, size)).unzip();
    replies[5].close();
    let mut queue = Queue { unsent, senders: 1 };
    let next = || Some(Vec::from_iter(queue.take(10)?.0.into_iter().map(number)));
    assert_eq!(Vec::from_iter(std::iter::from_fn(next)), [vec![1, 2], vec![1, 3], vec![4], vec![6]]);
}

#[test]
fn each_call_gets_its_own_reply_or_an_error() {
    let (omitted, failed) = (ErrorCode::UnknownServerError, ErrorCode::RequestTimedOut);
    let partial: Replies = Ok(vec![(CallKey::Producer(2), Box::new(20i64))]);
    for (outcome, expected) in [(partial, [Err(omitted), Ok(20)]), (Err(failed), [Err(failed); 2])] {
        let (unsent, replies): (_, Vec<_>) = [call(1, 1), call(2, 1)].into_iter().unzip();
        complete(Queue { unsent, senders: 1 }.take(10).unwrap().1, outcome, omitted);
        let replies = replies.into_iter().map(|mut reply| reply.try_recv().unwrap().map(number));
        assert_eq!(Vec::from_iter(replies), expected);
    }
}
