//! Uses the members in ETCD_ENDPOINTS through the crate `etcd-client`, as its users do.
#![cfg(test)]

use std::env;
use std::error::Error;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use etcd_client::{
    Client, Compare, CompareOp, DeleteOptions, EventType, GetOptions, LockOptions, PutOptions, Txn,
    TxnOp, WatchOptions, WatchStream,
};

type Outcome = Result<(), Box<dyn Error>>;

fn endpoints() -> Vec<String> {
    let listed = env::var("ETCD_ENDPOINTS").expect("the runner sets it");
    listed.split(',').map(String::from).collect()
}

async fn connect() -> Result<Client, etcd_client::Error> {
    Client::connect(endpoints(), None).await
}

/// Stops and starts members, as tests/system/ecosystem/control.py describes.
fn control(request: &str) -> Outcome {
    let address = env::var("ETCD_CONTROL")?;
    let mut connection = TcpStream::connect(address.trim_start_matches("http://"))?;
    write!(connection, "GET {request} HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    assert!(answer.contains(" 200 "), "{answer}");
    Ok(())
}

#[tokio::test]
async fn put_get_and_delete() -> Outcome {
    let mut client = connect().await?;
    client.put("kv/colour", "green", None).await?;
    let found = client
        .get("kv/", Some(GetOptions::new().with_prefix()))
        .await?;
    assert_eq!(found.kvs()[0].value_str()?, "green");
    let options = DeleteOptions::new().with_prefix().with_prev_key();
    let deleted = client.delete("kv/", Some(options)).await?;
    assert_eq!(deleted.prev_kvs()[0].value_str()?, "green");
    Ok(())
}

#[tokio::test]
async fn a_transaction_creates_a_key_once() -> Outcome {
    let mut client = connect().await?;
    let create = Txn::new()
        .when([Compare::create_revision("txn/owner", CompareOp::Equal, 0)])
        .and_then([TxnOp::put("txn/owner", "me", None)]);
    assert!(client.txn(create.clone()).await?.succeeded());
    assert!(!client.txn(create).await?.succeeded());
    Ok(())
}

#[tokio::test]
async fn a_lease_lives_while_it_is_kept_alive() -> Outcome {
    let mut client = connect().await?;
    let lease = client.lease_grant(2, None).await?.id();
    client
        .put(
            "lease/session",
            "open",
            Some(PutOptions::new().with_lease(lease)),
        )
        .await?;
    let mut watch = client.watch("lease/session", None).await?;
    let (mut keeper, mut answers) = client.lease_keep_alive(lease).await?;
    for _ in 0..8 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        keeper.keep_alive().await?;
        assert!(answers.message().await?.expect("an answer").ttl() > 0);
    }
    assert_eq!(client.get("lease/session", None).await?.count(), 1);
    while let Some(message) = watch.message().await? {
        if message
            .events()
            .iter()
            .any(|event| event.event_type() == EventType::Delete)
        {
            return Ok(());
        }
    }
    Err("the watch ended before the lease did".into())
}

/// Waits until the watch sends this key. Fails if the stream ends first.
async fn next_put(watch: &mut WatchStream, key: &str) -> Outcome {
    while let Some(message) = watch.message().await? {
        if message
            .events()
            .iter()
            .any(|event| event.kv().is_some_and(|kv| kv.key() == key.as_bytes()))
        {
            return Ok(());
        }
    }
    Err("the stream ended".into())
}

/// This client leaves it to its users to begin a watch again, from the next revision.
#[tokio::test]
async fn a_watch_can_be_resumed_while_members_stop() -> Outcome {
    let mut client = connect().await?;
    let start = client
        .put("watch/begin", "", None)
        .await?
        .header()
        .expect("a header")
        .revision();
    let options = WatchOptions::new().with_prefix().with_start_revision(start);
    let mut watch = client.watch("watch/", Some(options.clone())).await?;
    for place in 0..endpoints().len() {
        control(&format!("/stop/{place}"))?;
        let key = format!("watch/{place}");
        let end = Instant::now() + Duration::from_secs(30);
        while let Err(error) = client.put(key.as_str(), "seen", None).await {
            assert!(Instant::now() < end, "{error}");
        }
        while let Err(error) = next_put(&mut watch, &key).await {
            assert!(Instant::now() < end, "{error}");
            if let Ok(renewed) = client.watch("watch/", Some(options.clone())).await {
                watch = renewed;
            }
        }
    }
    control("/start")
}

#[tokio::test]
async fn a_lock_waits_for_its_holder() -> Outcome {
    let mut client = connect().await?;
    let lease = client.lease_grant(30, None).await?.id();
    let options = LockOptions::new().with_lease(lease);
    let held = client.lock("lock", Some(options)).await?;
    let mut other = connect().await?;
    let waiting = tokio::spawn(async move { other.lock("lock", None).await });
    while client
        .get("lock/", Some(GetOptions::new().with_prefix()))
        .await?
        .count()
        < 2
    {}
    assert!(!waiting.is_finished());
    client.unlock(held.key()).await?;
    client.unlock(waiting.await??.key()).await?;
    Ok(())
}

#[tokio::test]
async fn an_election_has_a_leader_until_it_resigns() -> Outcome {
    let mut client = connect().await?;
    let lease = client.lease_grant(30, None).await?.id();
    let won = client.campaign("election", "first", lease).await?;
    let mut leaders = client.observe("election").await?;
    let seen = leaders.message().await?.expect("a leader");
    assert_eq!(seen.kv().expect("its key").value_str()?, "first");
    let leader = won.leader().expect("the winner").clone();
    client
        .resign(Some(etcd_client::ResignOptions::new().with_leader(leader)))
        .await?;
    assert!(client.leader("election").await.is_err());
    Ok(())
}

#[tokio::test]
async fn many_keys_are_read_at_one_revision() -> Outcome {
    let mut client = connect().await?;
    for first in (0..3000).step_by(100) {
        let puts = (first..first + 100).map(|key| TxnOp::put(format!("many/{key:05}"), "x", None));
        client
            .txn(Txn::new().and_then(puts.collect::<Vec<_>>()))
            .await?;
    }
    let all = GetOptions::new().with_prefix();
    let revision = client
        .get("many/", Some(all.clone()))
        .await?
        .header()
        .expect("a header")
        .revision();
    client
        .delete("many/", Some(DeleteOptions::new().with_prefix()))
        .await?;
    let before = client
        .get("many/", Some(all.with_revision(revision)))
        .await?;
    assert_eq!(before.kvs().len(), 3000);
    Ok(())
}
