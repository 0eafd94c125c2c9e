//! The CRLs of `ssl.crl.location`. They are reloaded apart from the stores, so that a key store that cannot be loaded
//! does not delay a revocation.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::list::List;
use crate::error::{Reload, TlsError};
use crate::source::{FileVersion, Source};

#[derive(Debug)]
pub struct ListFile {
    source: Source,
    lists: ArcSwap<Vec<List>>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The file just before the last attempt to read it.
    version: Option<FileVersion>,
    /// Whether that attempt failed, possibly for a passing cause such as a lack of descriptors.
    is_unread: bool,
}

impl ListFile {
    pub fn load(source: Source) -> Result<Self, TlsError> {
        let state = Mutex::new(State { version: source.version(), is_unread: false });
        Ok(Self { lists: ArcSwap::new(parse(&source, &source.read()?)?), source, state })
    }

    pub fn name(&self) -> String {
        self.source.name()
    }

    pub fn lists(&self) -> Arc<Vec<List>> {
        self.lists.load_full()
    }

    pub fn reload_if_changed(&self) -> Reload {
        let mut state = self.state.lock();
        let version = self.source.version();
        let has_changed = version != state.version;
        if !has_changed && !state.is_unread {
            return Reload::Unchanged;
        }
        let bytes = self.source.read();
        *state = State { version, is_unread: bytes.is_err() };
        match bytes.and_then(|bytes| parse(&self.source, &bytes)) {
            Ok(lists) => {
                self.lists.store(lists);
                tracing::info!(file = self.name(), "reloaded the certificate revocation lists");
                Reload::Reloaded
            }
            Err(_) if !has_changed => Reload::Unchanged,
            Err(error) => {
                tracing::warn!(
                    "cannot reload the CRLs, so the previous ones stay in use until they expire: {error}"
                );
                Reload::Failed(error)
            }
        }
    }
}

fn parse(source: &Source, bytes: &[u8]) -> Result<Arc<Vec<List>>, TlsError> {
    List::parse_all(bytes).map(Arc::new).map_err(|error| source.error(error.to_string()))
}
