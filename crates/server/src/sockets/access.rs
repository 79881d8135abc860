//! The exchange of secrets and users between a front end and the rest of its process.

use std::io::Read;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use kvorum_base::ConnId;
use kvorum_client::credentials::link_key;
use kvorum_front::{Event, FirstUsers, LinkKeys, Setting, Users};
use kvorum_kv::Catalog;
use kvorum_secret::files::check_private;
use kvorum_secret::random;

use super::{Host, Keeper, Sockets};
use crate::control::membership::remembered::recall_catalog;
use crate::credentials;
use crate::disk::replace_file;
use crate::secrets::Secrets;

/// The size limit of the ACL file. A longer one has more users than the cluster can store.
const FILE_BYTES_MAX: u64 = 16 << 20;

const NO_FILE: &str = "This Redis instance is not configured to use an ACL file. The cluster keeps its users \
    without one; to read or write a file, start this process with --aclfile";

/// Derives, from the cluster's secrets, the keys that authenticate connections for forwarded requests.
pub(crate) fn link_keys(secrets: Option<&Secrets>, need_secret: bool) -> LinkKeys {
    LinkKeys {
        key: secrets.map(|secrets| link_key(&secrets.current)),
        other: secrets
            .and_then(|secrets| secrets.other.as_ref())
            .map(link_key),
        salt: random(),
        need_secret,
    }
}

impl<H: Host> Sockets<H> {
    /// Publishes the ACL users to other threads, and picks up changed cluster secrets. Runs every 10 ms.
    pub(super) fn exchange_credentials(&mut self) {
        let front = self.host.front();
        front
            .users()
            .cloned()
            .into_iter()
            .for_each(credentials::set_users);
        if let Some(secrets) =
            credentials::secrets().filter(|now| self.secrets.as_ref() != Some(now))
        {
            front.change_link_keys(
                link_key(&secrets.current),
                secrets.other.as_ref().map(link_key),
            );
            self.secrets = Some(secrets);
        }
        let wanted = front.tuning().get(Setting::MaxClients);
        if wanted != self.max_clients_set {
            self.max_clients_set = wanted;
            let raised = |clients| crate::process::raise_descriptors(clients as u32);
            self.max_clients = wanted.map_or(self.max_clients_given, raised);
        }
    }

    /// Reads the ACL file for a client's ACL LOAD, or writes `text` for ACL SAVE, without blocking the loop.
    pub(super) fn use_aclfile(
        &self,
        keeper: &Rc<impl Keeper>,
        conn: ConnId,
        text: Option<Vec<u8>>,
    ) {
        let (keeper, path) = (keeper.clone(), self.aclfile.clone());
        tokio::task::spawn_local(async move {
            let work = move || match (path, text) {
                (None, _) => Err(NO_FILE.to_owned()),
                (Some(path), None) => read(&path).map(Some),
                (Some(path), Some(text)) => (replace_file(&path, &text).map(|()| None))
                    .map_err(|error| format!("cannot write {}: {error}", path.display())),
            };
            let done = tokio::task::spawn_blocking(work).await;
            let done = done.unwrap_or_else(|error| Err(error.to_string()));
            let done = done.as_ref().map(Option::as_deref).map_err(String::as_str);
            keeper.sockets().step(Event::UsersFile { conn, done });
        });
    }
}

/// The ACL users that a node starts with, until it receives the cluster's current ones.
pub(crate) struct Access {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) users: Arc<Users>,
    pub(crate) first_users: Option<FirstUsers>,
}

impl Access {
    /// Loads the ACL users saved in the data directory. Reads `--aclfile` only if the cluster never had
    /// users.
    pub(crate) fn read(
        dir: &Path,
        password: Option<&str>,
        aclfile: Option<&Path>,
    ) -> Result<Self, String> {
        aclfile.map_or(Ok(()), check_private)?;
        let catalog = recall_catalog(dir).unwrap_or_default();
        let aclfile = aclfile.filter(|_| FirstUsers::are_wanted(&catalog));
        let first_users = aclfile.map_or(Ok(None), first_users)?;
        let mut users = Arc::new(Users::new(password).of(&catalog));
        if let Some(first) = &first_users {
            users = first.until_stored(&users);
        }
        Ok(Self {
            catalog,
            users,
            first_users,
        })
    }
}

/// Reads the ACL file's users, for a cluster without any. A missing file is no error: ACL SAVE creates it.
fn first_users(path: &Path) -> Result<Option<FirstUsers>, String> {
    if matches!(path.try_exists(), Ok(false)) {
        tracing::warn!(
            "{} (--aclfile) does not exist: this process loads no users from it",
            path.display()
        );
        return Ok(None);
    }
    FirstUsers::read(&read(path)?).map_err(|why| format!("{} (--aclfile): {why}", path.display()))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    check_private(path)?;
    let mut text = Vec::new();
    let file = std::fs::File::open(path);
    match file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut text)) {
        Ok(len) if len as u64 > FILE_BYTES_MAX => {
            Err(format!("{} has more than 16 MiB", path.display()))
        }
        Ok(_) => Ok(text),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}
