//! What a principal can do on any transport, and the parts of a node that this needs. `ARCHITECTURE.md` has the map, and the order
//! in which the modules may use each other.

mod append;
pub mod authorization;
pub mod backup;
pub mod config;
pub mod controller;
pub mod coordinators;
pub mod groups;
mod handled;
mod identity;
pub mod jobs;
pub mod lag;
pub mod logging;
pub mod metadata;
pub mod metrics;
mod principal;
mod produce;
pub mod quotas;
mod read;
mod reader;
mod receive;
mod registry;
pub mod report;
pub mod restores;
mod schemas;
mod sender;
mod service;
pub mod share;
mod throttling;

pub use self::append::{Append, Appender, Protocol, REGISTRY_MODE, STRANDED, Verification, writes_registry};
pub use self::handled::{Handled, HandlerResult};
pub use self::identity::IdentityProblem;
pub use self::principal::{ConnectionState, Principal, hash};
pub use self::produce::{NewRecord, Produced};
pub use self::read::{Read, ReadSource};
pub use self::reader::{Found, Reader, RecordsAt, Visibility};
pub use self::registry::Schemas;
pub use self::schemas::{ReadableSchemas, RecordDecoder};
pub use self::sender::{ReadBudget, Sender};
pub use self::service::Service;
