//! The four kinds of object, the collections that hold them, and the edits that change them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use convoy_proto::notifications::NotificationState;
use convoy_proto::objects::object_change::{Delete, Edit, edit};
use convoy_proto::objects::stored_object::Object as Any;
use convoy_proto::objects::stored_options::Options;
use convoy_proto::objects::{
    ApiKey, DkimKey, ObjectKind, Revision, StoredObject, StoredOptions, Tenant, TenantOptions,
    User, UserOptions,
};
use convoy_proto::storage::cluster_change::Kind;
use convoy_proto::webhooks::StoredWebhook;

use super::claims::Claims;
use crate::meta::change::Change;

/// An object with its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Entry<T> {
    /// The part that the API shows.
    pub value: T,
    /// A password hash, the hash of a token, or a sealed private key; empty for a tenant.
    pub secret: Bytes,
}

/// Never prints the secret.
impl<T: fmt::Debug> fmt::Debug for Entry<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// A kind of object in the directory.
pub trait Object: Clone + PartialEq + Send + Sync + 'static {
    /// The kind, as commands name it.
    const KIND: ObjectKind;
    /// The kind, as messages name it.
    const NOUN: &'static str;
    /// The maximum number of objects of this kind. Every node keeps them in memory.
    const MAX_COUNT: usize;

    /// The name, which is unique within the kind.
    fn name(&self) -> &str;

    /// The tenant that the object belongs to; empty if there is none, and for a tenant itself.
    fn tenant(&self) -> &str;

    /// The version and times of the stored object.
    fn revision(&self) -> Revision;

    /// Sets the version and times.
    fn set_revision(&mut self, revision: Revision);

    /// Converts the object to the form in which it is stored.
    fn stored(self, secret: Bytes) -> StoredObject;

    /// The objects of this kind.
    fn collection(contents: &Contents) -> &Collection<Self>;

    /// The objects of this kind, for changing them.
    fn collection_mut(contents: &mut Contents) -> &mut Collection<Self>;

    /// Adds the object to the index that only this kind has, or removes it.
    fn index(_contents: &mut Contents, _entry: &Arc<Entry<Self>>, _is_present: bool) {}
}

/// The items of [`Object`] that differ only in the names of a variant and a field.
macro_rules! accessors {
    ($variant:ident, $field:ident) => {
        const KIND: ObjectKind = ObjectKind::$variant;

        fn name(&self) -> &str {
            &self.name
        }

        fn revision(&self) -> Revision {
            self.revision.unwrap_or_default()
        }

        fn set_revision(&mut self, revision: Revision) {
            self.revision = Some(revision);
        }

        fn stored(self, secret: Bytes) -> StoredObject {
            StoredObject { object: Some(Any::$variant(self)), secret }
        }

        fn collection(contents: &Contents) -> &Collection<Self> {
            &contents.$field
        }

        fn collection_mut(contents: &mut Contents) -> &mut Collection<Self> {
            &mut contents.$field
        }
    };
}

impl Object for Tenant {
    const NOUN: &'static str = "tenant";
    const MAX_COUNT: usize = 100_000;
    accessors!(Tenant, tenants);

    fn tenant(&self) -> &str {
        ""
    }

    fn index(contents: &mut Contents, entry: &Arc<Entry<Self>>, is_present: bool) {
        contents.claims.update(&entry.value, is_present);
        if !entry.value.suspended && !entry.value.paused {
            return;
        }
        let held = Arc::make_mut(&mut contents.held);
        if is_present {
            held.insert(entry.value.name.clone());
        } else {
            held.remove(&entry.value.name);
        }
    }
}

impl Object for User {
    const NOUN: &'static str = "user";
    const MAX_COUNT: usize = 200_000;
    accessors!(User, users);

    fn tenant(&self) -> &str {
        &self.tenant
    }
}

impl Object for ApiKey {
    const NOUN: &'static str = "API key";
    const MAX_COUNT: usize = 200_000;
    accessors!(ApiKey, api_keys);

    fn tenant(&self) -> &str {
        &self.tenant
    }

    fn index(contents: &mut Contents, entry: &Arc<Entry<Self>>, is_present: bool) {
        if is_present {
            contents.tokens.insert(entry.secret.clone(), Arc::clone(entry));
        } else {
            contents.tokens.remove(&entry.secret);
        }
    }
}

impl Object for DkimKey {
    const NOUN: &'static str = "DKIM key";
    const MAX_COUNT: usize = 100_000;
    accessors!(DkimKey, dkim_keys);

    fn tenant(&self) -> &str {
        &self.tenant
    }
}

/// An edit that stores an object. With `expected_version`, the stored object must have that
/// version, or must not exist if it is 0.
pub fn put<T: Object>(value: T, secret: Bytes, expected_version: Option<u64>) -> Edit {
    Edit { expected_version, action: Some(edit::Action::Put(value.stored(secret))) }
}

/// An edit that deletes an object, which must exist.
#[must_use]
pub fn delete<T: Object>(name: &str, expected_version: Option<u64>) -> Edit {
    let delete = Delete { kind: T::KIND.into(), name: name.to_owned() };
    Edit { expected_version, action: Some(edit::Action::Delete(delete)) }
}

impl Change {
    /// Applies all edits or none. The outcome is the version of the stored objects.
    #[must_use]
    pub const fn objects(edits: Vec<Edit>) -> Self {
        let change = convoy_proto::objects::ObjectChange { edits };
        Self::of(Kind::Objects(change))
    }

    /// Changes suppression lists. The outcome is the number of entries that changed.
    #[must_use]
    pub const fn suppress(change: convoy_proto::objects::SuppressionChange) -> Self {
        Self::of(Kind::Suppress(change))
    }
}

/// The objects of one kind.
#[derive(Debug, PartialEq)]
pub struct Collection<T> {
    /// Hashed, because each submission looks up its user and tenant several times.
    by_name: HashMap<String, Arc<Entry<T>>>,
    /// The names in order, for listing.
    pub(super) names: BTreeSet<String>,
    /// The tenant and name of each object.
    by_tenant: BTreeSet<(String, String)>,
}

impl<T> Default for Collection<T> {
    fn default() -> Self {
        Self { by_name: HashMap::new(), names: BTreeSet::new(), by_tenant: BTreeSet::new() }
    }
}

/// The content of a directory.
#[derive(Debug, Default, PartialEq)]
pub struct Contents {
    tenants: Collection<Tenant>,
    users: Collection<User>,
    api_keys: Collection<ApiKey>,
    dkim_keys: Collection<DkimKey>,
    /// API keys by the hash of their token.
    pub(super) tokens: HashMap<Bytes, Arc<Entry<ApiKey>>>,
    pub(crate) options: AllOptions,
    pub(super) claims: Claims,
    /// The tenants that are suspended or paused.
    pub(super) held: Arc<BTreeSet<String>>,
    /// The tenants whose suppression lists have had an entry; the empty name is the global list.
    pub(crate) suppression_lists: BTreeSet<String>,
    pub(crate) webhooks: Webhooks,
    pub(crate) notifications: Arc<NotificationState>,
    pub(crate) warm_up_set_at: u64,
}

impl Contents {
    pub(crate) fn get<T: Object>(&self, name: &str) -> Option<&Arc<Entry<T>>> {
        T::collection(self).by_name.get(name)
    }

    pub(crate) fn count<T: Object>(&self) -> usize {
        T::collection(self).by_name.len()
    }

    /// Adds an object, or replaces the one of the same name.
    pub(crate) fn insert<T: Object>(&mut self, entry: Entry<T>) {
        let name = entry.value.name().to_owned();
        let entry = Arc::new(entry);
        self.remove::<T>(&name);
        T::index(self, &entry, true);
        let collection = T::collection_mut(self);
        collection.by_tenant.insert((entry.value.tenant().to_owned(), name.clone()));
        collection.names.insert(name.clone());
        collection.by_name.insert(name, entry);
    }

    pub(crate) fn remove<T: Object>(&mut self, name: &str) {
        let collection = T::collection_mut(self);
        let Some((name, entry)) = collection.by_name.remove_entry(name) else { return };
        collection.names.remove(&name);
        collection.by_tenant.remove(&(entry.value.tenant().to_owned(), name));
        T::index(self, &entry, false);
    }

    /// The names of a tenant's objects, in order, starting at `from`.
    pub(crate) fn names_of<'a, T: Object>(
        &'a self,
        tenant: &'a str,
        from: &str,
    ) -> impl Iterator<Item = &'a str> + use<'a, T> {
        let names = T::collection(self).by_tenant.range((tenant.to_owned(), from.to_owned())..);
        names.take_while(move |(owner, _)| owner == tenant).map(|(_, name)| name.as_str())
    }
}

/// The options of the objects that do not have the default ones, by name.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct AllOptions {
    pub(super) tenants: HashMap<String, Arc<TenantOptions>>,
    pub(super) users: HashMap<String, UserOptions>,
}

impl AllOptions {
    pub(crate) fn insert(&mut self, StoredOptions { name, options }: StoredOptions) {
        match options {
            Some(Options::Tenant(options)) => _ = self.tenants.insert(name, Arc::new(options)),
            Some(Options::User(options)) => _ = self.users.insert(name, options),
            None => {}
        }
    }

    /// Returns whether the object had options.
    pub(crate) fn remove(&mut self, kind: ObjectKind, name: &str) -> bool {
        match kind {
            ObjectKind::Tenant => self.tenants.remove(name).is_some(),
            ObjectKind::User => self.users.remove(name).is_some(),
            ObjectKind::ApiKey | ObjectKind::DkimKey | ObjectKind::Unspecified => false,
        }
    }
}

/// All webhooks, by `TENANT/NAME`.
pub(crate) type Webhooks = BTreeMap<String, Arc<StoredWebhook>>;
