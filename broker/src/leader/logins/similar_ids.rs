//! Finds out whether the scope of a token could mean another identity. Ids that differ only in letter case or encoding can be in any
//! partition, so the search must follow the check of the signature.

use std::cell::RefCell;

use ironhub_api::requests::reads::HasSimilarId;
use ironhub_api::views::Credentials;
use ironhub_domain::HubError;
use ironhub_domain::auth::{
    IdSpace, RegisteredIds, Resource, SasToken, SimilarIds, authenticate_policy,
};
use ironhub_domain::ids::{DeviceId, IdentityId};

use super::Logins;
use crate::clock;
use crate::leader::HubState;
use crate::partition::reader::hub_error;
use crate::partition::records;

/// The arguments of [`HasSimilarId`], without the partition.
struct Search {
    modules_of: Option<DeviceId>,
    text: String,
    except: String,
}

/// Notes the searches that a check needs, and assumes that they find nothing.
struct SearchList<'a> {
    state: &'a HubState,
    searches: RefCell<Vec<Search>>,
}

impl RegisteredIds for SearchList<'_> {
    fn has_other(&self, space: IdSpace<'_>, text: &str, except: &str) -> Result<bool, HubError> {
        let modules_of = match space {
            IdSpace::Configurations => {
                return records::has_similar_configuration(self.state.store(), text, except)
                    .map_err(hub_error);
            }
            IdSpace::Devices => None,
            IdSpace::Modules(device) => {
                let Ok(device) = DeviceId::new(device) else { return Ok(false) };
                Some(device)
            }
        };
        self.searches.borrow_mut().push(Search {
            modules_of,
            text: text.into(),
            except: except.into(),
        });
        Ok(false)
    }
}

impl Logins<'_> {
    /// Runs the check of a token's scope with the ids of all partitions.
    pub(crate) async fn check_with_ids<T>(
        self,
        check: impl Fn(&dyn RegisteredIds) -> Result<T, HubError>,
    ) -> Result<T, HubError> {
        let list = SearchList { state: &self.leader.state, searches: RefCell::default() };
        let without_others = check(&list)?;
        for search in list.searches.into_inner() {
            if Box::pin(self.search(search)).await? {
                return check(&SimilarIds::Present);
            }
        }
        Ok(without_others)
    }

    async fn search(self, Search { modules_of, text, except }: Search) -> Result<bool, HubError> {
        let request = |partition| HasSimilarId {
            partition,
            modules_of: modules_of.clone(),
            text: text.clone(),
            except: except.clone(),
        };
        match &modules_of {
            Some(device) => {
                self.leader
                    .repeat_after_split(|| {
                        self.leader.call(request(self.leader.state.partition_of(device)))
                    })
                    .await
            }
            None => Ok(self.leader.call_partitions(request).await?.contains(&true)),
        }
    }

    /// The value of [`Credentials::similar_ids`] with which the actor of a device can check a token.
    pub(super) async fn find_similar_ids(
        self,
        identity: &IdentityId,
        credentials: &Credentials,
    ) -> Result<SimilarIds, HubError> {
        let Some(token) = parse_policy_token(credentials) else { return Ok(SimilarIds::Unknown) };
        let mut path = vec!["devices", identity.device.as_str()];
        path.extend(identity.module.iter().flat_map(|module| ["modules", module.as_str()]));
        let scope = Resource::parse(token.resource_raw());
        if scope.covers(&path, &SimilarIds::Unknown).is_ok()
            || authenticate_policy(
                &token,
                self.leader.hub_host(),
                &self.leader.policies(),
                clock::now(),
            )
            .is_err()
        {
            return Ok(SimilarIds::Unknown);
        }
        let is_unique = self.check_with_ids(|ids| scope.covers(&path, ids)).await?;
        Ok(if is_unique { SimilarIds::Absent } else { SimilarIds::Present })
    }
}

/// Returns the token if it names a policy. The key of a device is not valid for other devices, whatever their ids are.
pub(super) fn parse_policy_token(credentials: &Credentials) -> Option<SasToken> {
    let token = SasToken::parse(credentials.token.as_deref()?).ok()?;
    token.key_name().is_some_and(|name| !name.is_empty()).then_some(token)
}
