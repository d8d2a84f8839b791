//! One connection for a whole adapter, and the JSON API over it. Everything here runs on the thread
//! of [`crate::thread`].

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use async_nats::jetstream;
use async_nats::jetstream::context::{Context, ContextBuilder, RequestError, RequestErrorKind};
use async_nats::jetstream::response::Response;
use async_nats::{Client, ClientError, ConnectOptions, Event, ServerAddr, ServerError};
use net_proto::bus::{EventId, Shard};
use net_shell::bus::adapter::AdapterError;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::config::{JetStream, Login};
use crate::error::unconnected;

/// What the subjects begin with on which servers tell what happened.
pub const ADVISORY: &str = "$JS.EVENT.ADVISORY.";
/// Silence after which a server is asked whether it lives. The third unanswered question ends the
/// connection.
const PING: Duration = Duration::from_secs(5);
/// The longest that a system may take to look up a name: five seconds and more where its first name server is away.
const LOOKUP: Duration = Duration::from_secs(30);
/// Messages of one subscription that may wait for this process; a read asks for fewer.
pub const WAITING: usize = 1 << 16;

/// What the connection is doing.
#[derive(Clone, Debug)]
pub struct Line {
    /// Connected.
    pub up: bool,
    /// Rises with every end of a connection. What was sent before may be lost.
    pub epoch: u64,
    /// What the server said about rights, last.
    pub denied: Option<String>,
    /// How often it said so.
    pub denials: u64,
    /// Why connecting fails.
    trouble: Option<AdapterError>,
}

impl Line {
    fn hear(&mut self, event: Event) {
        match event {
            Event::Connected => (self.up, self.trouble) = (true, None),
            Event::Disconnected | Event::Closed => {
                self.up = false;
                self.epoch += 1;
            }
            Event::ServerError(ServerError::AuthorizationViolation) => {
                self.trouble = Some(AdapterError::Denied("authorization violation".into()));
            }
            // What is only good to know may be forbidden.
            Event::ServerError(ServerError::Other(text))
                if text.contains("ermissions") && !text.contains(ADVISORY) =>
            {
                self.denials += 1;
                self.denied = Some(text);
            }
            Event::ClientError(ClientError::Other(text)) if text.contains("authorization") => {
                self.trouble = Some(AdapterError::Denied(text));
            }
            Event::ClientError(error) => self.trouble = Some(AdapterError::Connection(error.to_string())),
            _ => {}
        }
    }
}

/// An event that a stream acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Stored {
    /// When the stream was created.
    pub created: u64,
    /// The sequence.
    pub sequence: u64,
    /// Its name.
    pub id: EventId,
}

/// A connection that comes back by itself.
#[derive(Debug)]
pub struct Connection {
    /// The client.
    pub client: Client,
    /// What is asked of the engine.
    pub options: JetStream,
    /// What was acknowledged last in each shard.
    pub acknowledged: Mutex<BTreeMap<Shard, Stored>>,
    context: Context,
    api: String,
    line: watch::Receiver<Line>,
}

impl Connection {
    /// Connects. `Ok`: the server knows this client and let it in.
    pub async fn open(options: JetStream) -> Result<Self, AdapterError> {
        // An application with two libraries for TLS must choose; here ring does the work.
        #[expect(
            deprecated,
            reason = "ring has no post-quantum key exchange; the other provider is a further C library"
        )]
        let ring = async_nats::rustls::crypto::ring::default_provider();
        _ = ring.install_default();
        let address = |text: &String| {
            text.parse::<ServerAddr>()
                .map_err(|error| AdapterError::Config(format!("server address: {error}")))
        };
        let servers = options.servers.iter().map(address).collect::<Result<Vec<_>, _>>()?;
        let limit = patience(&options, &servers).await?;
        let line = Line { up: true, epoch: 0, denied: None, denials: 0, trouble: None };
        let (tell, line) = watch::channel(line);
        let tell = std::sync::Arc::new(tell);
        let settings = settings(&options, &servers).await?.event_callback(move |event| {
            let tell = tell.clone();
            async move { tell.send_modify(|line| line.hear(event)) }
        });
        let client = timeout(limit, settings.connect(&servers[..]))
            .await
            .map_err(|_| AdapterError::Timeout("connecting".into()))?
            .map_err(|error| unconnected(&error))?;
        let api = options.domain.as_ref().map_or("$JS.API".into(), |domain| format!("$JS.{domain}.API"));
        let context =
            ContextBuilder::new().timeout(options.request_timeout).api_prefix(&api).build(client.clone());
        Ok(Self { client, options, acknowledged: Mutex::default(), context, api, line })
    }

    /// What the connection does, and its changes.
    pub fn line(&self) -> watch::Receiver<Line> {
        self.line.clone()
    }

    /// How many connections ended.
    pub fn epoch(&self) -> u64 {
        self.line.borrow().epoch
    }

    /// How many messages came.
    pub fn heard(&self) -> u64 {
        self.client.statistics().in_messages.load(Ordering::Relaxed)
    }

    /// Waits for a connection, as long as a request may take.
    pub async fn connected(&self) -> Result<(), AdapterError> {
        let mut line = self.line();
        match timeout(self.options.request_timeout, line.wait_for(|line| line.up)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(AdapterError::Shutdown),
            Err(_) => Err(self.down()),
        }
    }

    /// Why there is no connection.
    pub fn down(&self) -> AdapterError {
        let trouble = self.line.borrow().trouble.clone();
        trouble.unwrap_or_else(|| AdapterError::Connection("disconnected; trying again".into()))
    }

    /// The full subject of a request.
    pub fn api(&self, request: &str) -> String {
        format!("{}.{request}", self.api)
    }

    /// Asks the engine. The outer error: no usable answer; the inner one: the engine said no.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        request: String,
        body: &(impl Serialize + Sync),
    ) -> Result<Result<T, jetstream::Error>, AdapterError> {
        let denials = self.line.borrow().denials;
        match self.context.request::<_, _, Response<T>>(request.clone(), body).await {
            Ok(Response::Ok(answer)) => Ok(Ok(answer)),
            Ok(Response::Err { error }) => Ok(Err(error)),
            Err(error) => Err(self.unanswered(&request, &error, denials)),
        }
    }

    fn unanswered(&self, request: &str, error: &RequestError, denials: u64) -> AdapterError {
        if let Some(denied) = self.denied_since(denials) {
            return denied;
        }
        if !self.line.borrow().up {
            return self.down();
        }
        match error.kind() {
            RequestErrorKind::TimedOut => AdapterError::Timeout(request.into()),
            RequestErrorKind::NoResponders => AdapterError::Connection(
                "nobody answers for JetStream: it is not enabled, or its cluster has no leader".into(),
            ),
            _ => AdapterError::Protocol(format!("{request}: {error}")),
        }
    }

    /// What the server said about rights after `denials` earlier sayings.
    pub fn denied_since(&self, denials: u64) -> Option<AdapterError> {
        let line = self.line.borrow();
        let text = line.denied.clone().filter(|_| line.denials > denials)?;
        Some(AdapterError::Denied(text))
    }
}

/// How long connecting may take: the client looks up each name once more, and tries one address after the other.
async fn patience(options: &JetStream, servers: &[ServerAddr]) -> Result<Duration, AdapterError> {
    let (begun, mut addresses, mut trouble) = (Instant::now(), 0u32, String::from("no server was given"));
    for server in servers {
        match timeout(LOOKUP, server.socket_addrs()).await {
            Ok(Ok(found)) => addresses = addresses.saturating_add(found.count() as u32),
            Ok(Err(error)) => trouble = format!("{}: {error}", server.host()),
            Err(_) => trouble = format!("{}: nobody knows the name in {LOOKUP:?}", server.host()),
        }
    }
    if addresses == 0 {
        return Err(AdapterError::Connection(trouble));
    }
    let limit = options.connect_timeout.saturating_mul(addresses).saturating_add(options.request_timeout);
    Ok(limit + begun.elapsed() * 2)
}

/// Name and password that the addresses hold, or a token alone.
fn login_in(servers: &[ServerAddr]) -> Option<(String, Option<String>)> {
    // An address encodes much that passwords are made of, such as `=`, also where its writer did not.
    fn decoded(text: &str) -> String {
        percent_decode_str(text).decode_utf8_lossy().into_owned()
    }
    servers.iter().find_map(|server| Some((decoded(server.username()?), server.password().map(decoded))))
}

async fn settings(options: &JetStream, servers: &[ServerAddr]) -> Result<ConnectOptions, AdapterError> {
    let mut settings = ConnectOptions::new()
        .name("net")
        .connection_timeout(options.connect_timeout)
        .request_timeout(Some(options.request_timeout))
        .ping_interval(PING)
        .subscription_capacity(WAITING)
        // Ours are valid by construction.
        .skip_subject_validation(true)
        .require_tls(options.tls.required)
        // 10 ms, doubling to 1.28 s.
        .reconnect_delay_callback(|attempt| match attempt {
            0 | 1 => Duration::ZERO,
            n => Duration::from_millis(10 << (n - 2).min(7)),
        });
    if options.tls.first {
        settings = settings.tls_first();
    }
    for file in &options.tls.roots {
        settings = settings.add_root_certificates(file.clone());
    }
    if let Some((certificate, key)) = &options.tls.client {
        settings = settings.add_client_certificate(certificate.clone(), key.clone());
    }
    Ok(match &options.login {
        Login::User(name, password) => settings.user_and_password(name.clone(), password.clone()),
        Login::Token(token) => settings.token(token.clone()),
        #[cfg(feature = "creds")]
        Login::Nkey(seed) => settings.nkey(seed.clone()),
        #[cfg(feature = "creds")]
        Login::Credentials(file) => {
            let failed = |error| AdapterError::Config(format!("{}: {error}", file.display()));
            settings.credentials_file(file).await.map_err(failed)?
        }
        Login::Address => match login_in(servers) {
            Some((name, Some(password))) => settings.user_and_password(name, password),
            Some((token, None)) => settings.token(token),
            None => settings,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(text: &str) -> Vec<ServerAddr> {
        vec!["nats://localhost".parse().expect("an address"), text.parse().expect("an address")]
    }

    #[test]
    fn a_password_may_have_any_characters() {
        let login = |text: &str| login_in(&servers(text));
        let is = |name: &str, password: Option<&str>| Some((name.to_owned(), password.map(str::to_owned)));
        assert_eq!(login("nats://me:c2VjcmV0==@host"), is("me", Some("c2VjcmV0==")));
        assert_eq!(login("tls://me%40home:%2Fa%3A%25@host:1"), is("me@home", Some("/a:%")));
        assert_eq!(login("nats://to=ken@host"), is("to=ken", None));
        assert_eq!(login("host"), None);
    }

    /// As of a name whose first ones are silent.
    #[tokio::test]
    async fn each_address_of_a_server_has_its_time() {
        let options = JetStream::new("").connect_timeout(Duration::from_secs(3));
        let servers = servers("nats://127.0.0.1");
        let local = servers[0].socket_addrs().await.expect("addresses").count() as u32;
        let time = Duration::from_secs(3) * (local + 1) + options.request_timeout;
        assert!(patience(&options, &servers).await.expect("addresses") >= time);
    }
}
