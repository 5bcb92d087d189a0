//! Requests about one claim that meet each other.

use fencelock_testserver::TestEnsemble;

use super::*;
use crate::base::token::Token;
use crate::base::url::{self, Url};

/// A caller has given up while its attempt was repeated. The attempt's answer then causes a second withdrawal.
#[test]
fn an_attempt_that_comes_behind_its_withdrawal_can_be_withdrawn_again() {
    let (server, options) = (TestEnsemble::start(1, 200), ClientOptions::new());
    let Url::ZooKeeper(url) = url::parse(&server.url()).unwrap() else { panic!("no ZooKeeper") };
    let ensemble = Arc::new(Ensemble::new(url, &options).unwrap());
    let backend = ZooKeeperBackend::new(ensemble, &options, Arc::new(|_| {}));
    let claim = Arc::new(Claim::new("x".into(), Token::generate().unwrap(), 10_000, "".into()));
    let left = engine::block_on(async move {
        let (core, deadline) = (&backend.core, Moment::now() + Duration::from_secs(60));
        core.connect(deadline).await.unwrap();
        core.attempt(&claim, true).await.unwrap();
        let (withdrawn, answer) =
            tokio::join!(biased; core.delete_node(&claim.token), core.attempt(&claim, true));
        assert!(withdrawn.unwrap() && matches!(answer, Ok(Answer::Granted { .. })));
        core.delete_node(&claim.token).await.unwrap();
        backend.inspect("x", deadline).await.unwrap().holders.len()
    });
    assert_eq!(left.unwrap(), 0);
}
