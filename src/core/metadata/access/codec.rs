//! The bytes of users, ACLs and quotas. `docs/dev/formats.md` shows them.
//!
//! A snapshot is the list of changes that lead to its state. So there is one format, and a snapshot
//! is checked by the same rules as a command.

use super::quota::{Entity, EntityPart, QuotaKey, Rate};
use super::{Access, AccessChange, UserChange};
use hutong_protocol::limits::{
    ACL_NAME_BYTES_MAX, ACLS_MAX, ACLS_PER_CHANGE_MAX, HOST_BYTES_MAX, PRINCIPAL_BYTES_MAX,
    QUOTAS_MAX, SALT_BYTES_MAX, SUPER_USERS_BYTES_MAX, USER_NAME_BYTES_MAX, USERS_MAX,
};
use hutong_protocol::model::codec::{
    DecodeError, Reader, put_bytes, put_count, put_list, put_option, put_text, read_list,
};
use hutong_protocol::security::acl::{Acl, Operation, Pattern, Permission, ResourceKind};
use hutong_protocol::security::scram::{Credential, Hash};
use hutong_protocol::security::secret::Secret;

const USER: u8 = 1;
const CREATE_ACLS: u8 = 2;
const DELETE_ACLS: u8 = 3;
const QUOTA: u8 = 4;
const SETTINGS: u8 = 5;

type Decoded<T> = Result<T, DecodeError>;

impl AccessChange {
    /// Appends the change's bytes.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            AccessChange::User(user) => {
                out.push(USER);
                put_text(out, &user.name);
                put_list(out, user.set.iter(), put_credential);
                put_list(out, user.delete.iter(), |out, hash| out.push(*hash as u8));
                out.push(u8::from(user.is_first));
                put_bytes(out, user.random.expose());
            }
            AccessChange::CreateAcls(acls) => put_acls(out, CREATE_ACLS, acls),
            AccessChange::DeleteAcls(acls) => put_acls(out, DELETE_ACLS, acls),
            AccessChange::Quota { entity, rates } => {
                out.push(QUOTA);
                entity.0.iter().for_each(|name| put_name(out, name));
                put_list(out, rates.iter(), |out, (key, rate)| {
                    out.push(*key as u8);
                    put_option(out, *rate, |out, rate| out.extend(rate.0.to_le_bytes()));
                });
            }
            AccessChange::Settings { authorizer, open_without_acl, super_users } => {
                out.push(SETTINGS);
                for flag in [authorizer, open_without_acl] {
                    put_option(out, *flag, |out, flag| out.push(u8::from(flag)));
                }
                put_option(out, super_users.as_ref(), |out, users| {
                    put_list(out, users.iter().map(String::as_str), put_text);
                });
            }
        }
    }

    /// Reads a change.
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Decoded<AccessChange> {
        Ok(match reader.u8()? {
            USER => AccessChange::User(UserChange {
                name: reader.text(USER_NAME_BYTES_MAX)?.to_owned(),
                set: read_list(reader, Hash::ALL.len(), credential)?,
                delete: read_list(reader, Hash::ALL.len(), |reader| {
                    coded(reader, "hash", Hash::from_code)
                })?,
                is_first: reader.boolean()?,
                random: Secret::new(reader.bytes(SALT_BYTES_MAX)?),
            }),
            CREATE_ACLS => AccessChange::CreateAcls(read_list(reader, ACLS_PER_CHANGE_MAX, acl)?),
            DELETE_ACLS => AccessChange::DeleteAcls(read_list(reader, ACLS_PER_CHANGE_MAX, acl)?),
            QUOTA => AccessChange::Quota {
                entity: Entity([name(reader)?, name(reader)?, name(reader)?]),
                rates: read_list(reader, QuotaKey::ALL.len(), |reader| {
                    let key = coded(reader, "quota", |key| QuotaKey::ALL.get(key as usize))?;
                    Ok((
                        *key,
                        reader.option(|reader| Ok(Rate(f64::from_le_bytes(reader.array()?))))?,
                    ))
                })?,
            },
            SETTINGS => AccessChange::Settings {
                authorizer: reader.option(Reader::boolean)?,
                open_without_acl: reader.option(Reader::boolean)?,
                super_users: reader
                    .option(|reader| read_list(reader, SUPER_USERS_BYTES_MAX, principal))?,
            },
            tag => return Err(DecodeError::UnknownTag { what: "change of access", tag }),
        })
    }
}

impl Access {
    /// Appends the bytes of a snapshot.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.version.to_le_bytes());
        put_bytes(out, self.decoy_secret.expose());
        put_count(out, 1 + self.users.len() + self.quotas.len() + self.acls.len());
        let settings = AccessChange::Settings {
            authorizer: Some(self.authorizer),
            open_without_acl: Some(self.open_without_acl),
            super_users: Some(self.super_users.clone()),
        };
        settings.encode(out);
        for (name, credentials) in &self.users {
            let name = name.clone();
            let set = credentials.values().cloned().collect();
            AccessChange::User(UserChange { name, set, ..UserChange::default() }).encode(out);
        }
        for (entity, rates) in &self.quotas {
            let rates = rates.iter().map(|(key, rate)| (*key, Some(*rate))).collect();
            AccessChange::Quota { entity: entity.clone(), rates }.encode(out);
        }
        self.acls.of(None).for_each(|acl| put_acls(out, CREATE_ACLS, std::slice::from_ref(acl)));
    }

    /// Reads a snapshot.
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Decoded<Access> {
        let version = reader.u64()?;
        if version == 0 {
            return Err(DecodeError::Inconsistent("unchanged access needs no place".into()));
        }
        let decoy_secret = Secret::new(reader.bytes(SALT_BYTES_MAX)?);
        let mut access = Access { decoy_secret, ..Access::default() };
        for _ in 0..reader.count("changes of access", 1 + USERS_MAX + QUOTAS_MAX + ACLS_MAX)? {
            let change = AccessChange::decode(reader)?;
            let checked = access.check(&change);
            checked.map_err(|error| DecodeError::Inconsistent(error.to_string()))?;
            access.apply(&change);
        }
        Ok(Access { version, ..access })
    }
}

fn coded<T>(reader: &mut Reader<'_>, what: &'static str, of: fn(i8) -> Option<T>) -> Decoded<T> {
    let tag = reader.u8()?;
    of(tag as i8).ok_or(DecodeError::UnknownTag { what, tag })
}

fn put_credential(out: &mut Vec<u8>, credential: &Credential) {
    out.push(credential.hash as u8);
    out.extend(credential.iterations.to_le_bytes());
    put_bytes(out, &credential.salt);
    out.extend(credential.stored_key.expose());
    out.extend(credential.server_key.expose());
}

fn credential(reader: &mut Reader<'_>) -> Decoded<Credential> {
    let hash = coded(reader, "hash", Hash::from_code)?;
    Ok(Credential {
        hash,
        iterations: reader.u32()?,
        salt: reader.bytes(SALT_BYTES_MAX)?.to_vec(),
        stored_key: Secret::new(reader.take(hash.bytes())?),
        server_key: Secret::new(reader.take(hash.bytes())?),
    })
}

fn put_acls(out: &mut Vec<u8>, tag: u8, acls: &[Acl]) {
    out.push(tag);
    put_list(out, acls.iter(), |out, acl| {
        [&acl.principal, &acl.name, &acl.host].into_iter().for_each(|text| put_text(out, text));
        out.extend([acl.kind as u8, acl.pattern as u8, acl.operation as u8, acl.permission as u8]);
    });
}

fn principal(reader: &mut Reader<'_>) -> Decoded<String> {
    reader.text(PRINCIPAL_BYTES_MAX).map(str::to_owned)
}

fn acl(reader: &mut Reader<'_>) -> Decoded<Acl> {
    Ok(Acl {
        principal: principal(reader)?,
        name: reader.text(ACL_NAME_BYTES_MAX)?.to_owned(),
        host: reader.text(HOST_BYTES_MAX)?.to_owned(),
        kind: coded(reader, "kind of resource", ResourceKind::from_code)?,
        pattern: coded(reader, "pattern", Pattern::from_code)?,
        operation: coded(reader, "operation", Operation::from_code)?,
        permission: coded(reader, "permission", Permission::from_code)?,
    })
}

fn put_name(out: &mut Vec<u8>, name: &EntityPart) {
    match name {
        EntityPart::Absent => out.push(0),
        EntityPart::Default => out.push(1),
        EntityPart::Is(name) => {
            out.push(2);
            put_text(out, name);
        }
    }
}

fn name(reader: &mut Reader<'_>) -> Decoded<EntityPart> {
    match reader.u8()? {
        0 => Ok(EntityPart::Absent),
        1 => Ok(EntityPart::Default),
        2 => Ok(EntityPart::Is(reader.text(USER_NAME_BYTES_MAX)?.to_owned())),
        tag => Err(DecodeError::UnknownTag { what: "name in a quota", tag }),
    }
}
