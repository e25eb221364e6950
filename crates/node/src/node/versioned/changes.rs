//! Carries out `Contents/ChangeEtcd` and `Revert/SwapEtcd`.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftmap_proto::v1;
use raftmap_state::validate::InvalidRequest;
use raftmap_state::versioned::{
    Compare, Keys, Operand, Operation, Outcome, Put, Rejection, Relation, Request, Txn,
};

use crate::api::{Call, Code, Failure, ReadOptions};
use crate::node::Node;

impl Node {
    pub(in crate::node) async fn change_versioned(
        &self,
        v1::ChangeEtcdRequest { changes, leases, keys, .. }: v1::ChangeEtcdRequest,
        call: Call,
    ) -> Result<v1::ChangeEtcdResponse, Failure> {
        self.check_changes(&changes, leases.len() + keys.len())?;
        let leases = changes.iter().map(|change| change.lease).chain(leases);
        let leases: BTreeSet<i64> = leases.filter(|lease| *lease != 0).collect();
        let key_leases = self.leases_of(keys, call.clone()).await?;
        let response =
            |missing_leases| v1::ChangeEtcdResponse { request_id: String::new(), missing_leases, key_leases };
        loop {
            let missing = self.missing_leases(leases.clone(), call.clone()).await?;
            let possible = changes.iter().filter(|change| !missing.contains(&change.lease));
            let then: Vec<_> = possible.cloned().map(operation).collect();
            if then.is_empty() {
                return Ok(response(missing));
            }
            match self
                .write_versioned(Request::Txn(Txn { then, ..Txn::default() }), call.clone())
                .await?
                .result
            {
                Ok(_) => return Ok(response(missing)),
                // It has expired meanwhile.
                Err(Rejection::LeaseNotFound) => {}
                Err(rejection) => return Err(Failure::not_applied(Code::Invalid, rejection.to_string())),
            }
        }
    }

    pub(in crate::node) async fn swap_versioned(
        &self,
        v1::SwapEtcdRequest { changes, mod_revisions, .. }: v1::SwapEtcdRequest,
        call: Call,
    ) -> Result<bool, Failure> {
        self.check_changes(&changes, 0)?;
        if mod_revisions.len() != changes.len() {
            let reason = "needs one revision for each change";
            return Err(InvalidRequest::Number { field: "mod_revisions", reason }.into());
        }
        let compares = changes.iter().zip(mod_revisions).map(|(change, revision)| Compare {
            keys: Keys::One(change.key.clone()),
            relation: Relation::Equal,
            operand: Operand::ModRevision(revision),
        });
        let compares = compares.collect();
        let txn = Txn { compares, then: changes.into_iter().map(operation).collect(), ..Txn::default() };
        match self.write_versioned(Request::Txn(txn), call).await?.result {
            Ok(outcome) => Ok(matches!(outcome, Outcome::Txn(txn) if txn.branches == [true])),
            Err(Rejection::LeaseNotFound) => Ok(false),
            Err(rejection) => Err(Failure::not_applied(Code::Invalid, rejection.to_string())),
        }
    }

    fn check_changes(&self, changes: &[v1::EtcdChange], lookups: usize) -> Result<(), InvalidRequest> {
        let (actual, limit) = ((changes.len() + lookups) as u64, self.shared.limits.operations_max as u64);
        if actual > limit {
            return Err(InvalidRequest::TooLarge { field: "changes", actual, limit, unit: "items" });
        }
        if changes.iter().map(|change| &change.key).collect::<BTreeSet<_>>().len() < changes.len() {
            return Err(InvalidRequest::Number { field: "changes", reason: "has a key twice" });
        }
        Ok(())
    }

    async fn leases_of(&self, keys: Vec<Bytes>, call: Call) -> Result<Vec<i64>, Failure> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.open_versioned(ReadOptions::default(), call).await?;
        let lease = move |key: Bytes| {
            Ok(view.check(view.without_values().get(&key, view.end()))?.map_or(0, |found| found.lease))
        };
        self.blocking(move || keys.into_iter().map(lease).collect()).await?
    }

    async fn missing_leases(&self, leases: BTreeSet<i64>, call: Call) -> Result<Vec<i64>, Failure> {
        if leases.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.open_versioned(ReadOptions::default(), call).await?;
        let missing = move || {
            let if_missing = |id| view.check(view.lease(id)).map(|lease| lease.is_none().then_some(id));
            leases.into_iter().map(if_missing).filter_map(Result::transpose).collect()
        };
        self.blocking(missing).await?
    }
}

fn operation(v1::EtcdChange { key, value, lease }: v1::EtcdChange) -> Operation {
    match value {
        Some(value) => Operation::Put(Put { key, value: Some(value), lease: Some(lease) }),
        None => Operation::Delete(Keys::One(key)),
    }
}
