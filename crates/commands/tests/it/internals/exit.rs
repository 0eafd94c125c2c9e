use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use ottla_admin::Error as AdminError;
use ottla_admin::reassign::file::FileError;
use ottla_client::Error;
use ottla_commands::exit::{Reported, Unreachable, Usage, code, is_broken_pipe};
use ottla_model::ErrorCode;

#[test]
fn exit_code_depends_on_the_kind_of_error() {
    let with_context = |error: anyhow::Error| Err::<(), _>(error).context("create orders").unwrap_err();
    let disconnected = Error::Disconnected { node: "a:1".into(), reason: "refused".into() };
    assert_eq!(code(&with_context(Error::from(ErrorCode::TopicAlreadyExists).into())), 1);
    assert_eq!(code(&with_context(Usage("no".into()).into())), 2);
    assert_eq!(code(&with_context(Error::invalid("no").into())), 2);
    assert_eq!(code(&with_context(disconnected.clone().into())), 3);
    let late = |last| Error::TimedOut { what: "it".into(), after: Duration::ZERO, last };
    assert_eq!(code(&late(None).into()), 3);
    assert_eq!(code(&late(Some(Arc::new(disconnected))).into()), 3);
    assert_eq!(code(&late(Some(Arc::new(ErrorCode::NotEnoughReplicas.into()))).into()), 1);
    assert_eq!(code(&with_context(Unreachable("no".into()).into())), 3);
    assert_eq!(code(&with_context(anyhow::anyhow!("disk full"))), 1);
    assert_eq!(code(&Reported(3).into()), 3);
    assert_eq!(code(&AdminError::UnknownTopic("t".into()).into()), 1);
    assert_eq!(code(&AdminError::File(FileError::Format("no".into())).into()), 2);
    assert_eq!(code(&AdminError::Client(late(None)).into()), 3);
}

#[test]
fn broken_pipe_is_recognised_behind_wrappers() {
    let gone = || io::Error::from(io::ErrorKind::BrokenPipe);
    assert!(is_broken_pipe(&anyhow::Error::from(gone()).context("write records")));
    assert!(is_broken_pipe(&serde_json::Error::io(gone()).into()));
    assert!(!is_broken_pipe(&io::Error::from(io::ErrorKind::StorageFull).into()));
}
