use std::{collections::HashMap, env, error::Error, time::SystemTime};

use azure_messaging_eventhubs::{ConsumerClient, OpenReceiverOptions, StartLocation, StartPosition};
use base64::{Engine, prelude::BASE64_STANDARD};
use futures::{StreamExt, future::join_all};
use hmac::{Hmac, Mac};
use rumqttc::{AsyncClient, Event, MqttOptions, Packet, QoS, TlsConfiguration, Transport};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The parts of the connection string in an environment variable.
fn parts(variable: &str) -> Result<HashMap<String, String>> {
    let text = env::var(variable)?;
    let parts = text.split(';').filter_map(|part| part.split_once('='));
    Ok(parts.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

/// Signs a SAS token for a resource, valid for an hour.
fn token(resource: &str, policy: &str, key: &str) -> Result<String> {
    let resource = urlencoding::encode(resource);
    let expiry = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_secs() + 3600;
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(&BASE64_STANDARD.decode(key)?)?;
    mac.update(format!("{resource}\n{expiry}").as_bytes());
    let signature = BASE64_STANDARD.encode(mac.finalize().into_bytes());
    let signature = urlencoding::encode(&signature);
    Ok(format!(
        "SharedAccessSignature sr={resource}&sig={signature}&se={expiry}&skn={policy}"
    ))
}

/// Sends a message, then waits for one.
async fn device() -> Result {
    let hub = parts("DEVICE_CONNECTION_STRING")?;
    let host = &hub["HostName"];
    let id = &hub["DeviceId"];
    let mut options = MqttOptions::new(id, host, 8883);
    let password = token(&format!("{host}/devices/{id}"), "", &hub["SharedAccessKey"])?;
    options.set_credentials(format!("{host}/{id}/?api-version=2021-04-12"), password);
    options.set_transport(Transport::tls_with_config(TlsConfiguration::Native));
    let (client, mut connection) = AsyncClient::new(options, 10);
    client
        .subscribe(format!("devices/{id}/messages/devicebound/#"), QoS::AtLeastOnce)
        .await?;
    client
        .publish(
            format!("devices/{id}/messages/events/"),
            QoS::AtLeastOnce,
            false,
            "hello from Rust",
        )
        .await?;
    loop {
        match connection.poll().await? {
            Event::Incoming(Packet::Publish(message)) => {
                println!("device received: {}", String::from_utf8_lossy(&message.payload));
                client.disconnect().await?;
            }
            // The acknowledgement of the message was sent before.
            Event::Outgoing(rumqttc::Outgoing::Disconnect) => return Ok(()),
            _ => {}
        }
    }
}

/// Sends a message to the device.
async fn service() -> Result {
    let hub = parts("IRONHUB_SERVICE_CONNECTION_STRING")?;
    let host = &hub["HostName"];
    let answer = reqwest::Client::new()
        .post(format!(
            "https://{host}/devices/dev1/messages/deviceBound?api-version=2021-04-12"
        ))
        .header(
            "Authorization",
            token(host, &hub["SharedAccessKeyName"], &hub["SharedAccessKey"])?,
        )
        .body("hello device")
        .send()
        .await?;
    println!("hub answered: {}", answer.status());
    Ok(())
}

/// Prints the messages of all devices, from the oldest on.
async fn events() -> Result {
    let connection_string = env::var("IRONHUB_EVENTHUB_CONNECTION_STRING")?;
    let client = ConsumerClient::builder()
        .open_with_connection_string(&connection_string, None)
        .await?;
    let partitions = client.get_eventhub_properties().await?.partition_ids;
    let readers = partitions.into_iter().map(async |id| -> Result {
        let start_position = Some(StartPosition {
            location: StartLocation::Earliest,
            ..Default::default()
        });
        let options = OpenReceiverOptions {
            start_position,
            ..Default::default()
        };
        let receiver = client.open_receiver_on_partition(id, Some(options)).await?;
        let mut events = receiver.stream_events();
        while let Some(event) = events.next().await {
            let event = event?;
            let body = event.event_data().body().unwrap_or_default();
            let sender = event.partition_key().as_deref().unwrap_or("?");
            println!("{sender} sent: {}", String::from_utf8_lossy(body));
        }
        Ok(())
    });
    join_all(readers).await.into_iter().collect()
}

// With several threads, azure_messaging_eventhubs 0.16 can miss a fast response of the hub and wait forever.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    match env::args().nth(1).as_deref() {
        Some("device") => device().await,
        Some("service") => service().await,
        _ => events().await,
    }
}
