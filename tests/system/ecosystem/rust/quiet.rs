//! The driver of the crate `etcd-client`, as tests/system/ecosystem/quiet/libraries.py describes.
//! The crate leaves it to its users to open a stream again.

use std::collections::HashMap;
use std::error::Error;
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, PutOptions, WatchOptions};
use tokio::time::sleep;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

async fn watch(client: &mut Client, key: &str, next: &mut i64) -> Outcome<()> {
    let options = WatchOptions::new().with_start_revision(*next);
    let mut stream = client.watch(key, Some(options)).await?;
    loop {
        let message = stream.message().await?.ok_or("the stream ended")?;
        for kv in message.events().iter().filter_map(|event| event.kv()) {
            println!("{}", kv.value_str()?);
            *next = kv.mod_revision() + 1;
        }
    }
}

async fn renew(client: &mut Client, lease: i64) -> Outcome<()> {
    let (mut keeper, mut answers) = client.lease_keep_alive(lease).await?;
    loop {
        tokio::select! {
            _ = sleep(Duration::from_secs(30)) => keeper.keep_alive().await?,
            answer = answers.message() => { answer?.ok_or("the stream ended")?; }
        }
    }
}

async fn call(mut client: Client, verb: &str, key: String, value: &str) -> Outcome<String> {
    match verb {
        "put" => drop(client.put(key, value, None).await?),
        "get" => {
            let found = client.get(key, None).await?;
            return Ok(found.kvs().first().ok_or("no key")?.value_str()?.into());
        }
        "watch" => drop(tokio::spawn(async move {
            let mut next = 1;
            while let Err(error) = watch(&mut client, &key, &mut next).await {
                println!("broken watch: {error}");
                sleep(Duration::from_secs(1)).await;
            }
        })),
        "lease" => {
            let lease = client.lease_grant(90, None).await?.id();
            let options = PutOptions::new().with_lease(lease);
            client.put(key, value, Some(options)).await?;
            tokio::spawn(async move {
                while let Err(error) = renew(&mut client, lease).await {
                    println!("broken lease: {error}");
                    sleep(Duration::from_secs(1)).await;
                }
            });
        }
        _ => {}
    }
    Ok(String::new())
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let mut clients = HashMap::new();
    for line in std::io::stdin().lines() {
        let line = line?;
        let [name, verb, key, value] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err("a command has four words".into());
        };
        if verb == "connect" {
            let endpoints: Vec<_> = key.split(',').collect();
            let options = (value != "-").then(|| {
                ConnectOptions::new()
                    .with_user("root", value)
                    .with_auto_token_refresh(std::env::args().any(|flag| flag == "--refresh"))
            });
            clients.insert(name.to_owned(), Client::connect(endpoints, options).await?);
        }
        match call(clients[name].clone(), verb, key.into(), value).await {
            Ok(answer) => println!("ok {answer}"),
            Err(error) => println!("error {error}"),
        }
    }
    Ok(())
}
