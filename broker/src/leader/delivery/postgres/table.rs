//! The connections to a database, and the statements for its table.
//!
//! No statement depends on the state of a session, so a pooler such as PgBouncer may share the connection between transactions.

use std::error::Error as _;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join3;
use ironhub_domain::routing::{BodyFormat, DatabaseUrl, MASKED, Postgres, SslMode};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_postgres::config::{self, ChannelBinding};
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Error, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::Row;
use crate::outbound::{Outbound, OutboundError};

/// Time for connecting and the login.
const CONNECT_TIME: Duration = Duration::from_secs(10);
/// Time after which a connection counts as lost. The database ends its statement earlier; see [`BEGIN`].
const INSERT_TIME: Duration = Duration::from_secs(35);
/// Time for ending a connection in the regular way.
const CLOSE_TIME: Duration = Duration::from_secs(1);
/// The part of an error that is kept. It can quote a message.
const ERROR_BYTES_MAX: usize = 400;

/// The timeouts free the rows of a node that was cut off, for which its successor would wait. The hub deletes its own copy after
/// the commit, so that must be durable.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; \
    SET LOCAL statement_timeout = '30s'; \
    SET LOCAL idle_in_transaction_session_timeout = '30s'; \
    SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'";

/// Starts of the SQLSTATE codes that concern the connection, the server, its files or the transaction, and never a row (PostgreSQL
/// manual, appendix A). Triggers can raise any other code.
const SERVER_CLASSES: [&str; 14] =
    ["08", "25", "26", "28", "3D", "40", "53", "55", "57", "58", "F0", "HV", "XX001", "XX002"];
/// Starts of the codes that usually concern the schema: privileges, missing objects, faulty functions, exhausted sequences. A row is to
/// blame for one only if the database accepts other rows.
const SCHEMA_CLASSES: [&str; 9] = ["0A", "2200H", "2F", "38", "39", "3F", "42", "P0000", "XX"];

/// Makes a commit wait until the synchronous standbys have all earlier ones. A transaction that writes nothing waits for none.
const AWAIT_STANDBYS: &str = "SELECT pg_logical_emit_message(true, 'ironhub', '') WHERE current_setting('synchronous_standby_names') <> ''";

/// Finds a sequence that the defaults of the table `$1` need, and that the user may not use.
const FIND_FORBIDDEN_SEQUENCE: &str = "SELECT sequence.oid::regclass::text FROM pg_attrdef \
    JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = pg_attrdef.oid AND refclassid = 'pg_class'::regclass \
    JOIN pg_class sequence ON sequence.oid = refobjid \
    WHERE adrelid = $1::text::regclass AND CASE WHEN relkind = 'S' THEN NOT has_sequence_privilege(sequence.oid, 'USAGE, UPDATE') END";

const COLUMNS: &str = "time timestamptz NOT NULL, device_id text NOT NULL, module_id text, \
    properties jsonb NOT NULL, system_properties jsonb NOT NULL, body jsonb, body_bytes bytea, \
    endpoint text NOT NULL, id bigint NOT NULL";

const INSERTED: &str =
    "endpoint, time, device_id, module_id, properties, system_properties, body, body_bytes, id";
/// A table can be partitioned only by columns of its key. With the time first, inserts change only the end of the index.
const KEY: &str = "time, id, device_id, endpoint";

pub(in crate::leader::delivery) struct Table {
    /// In lower case, because a change of the spelling keeps the log of the endpoint.
    endpoint: String,
    settings: Postgres,
    outbound: Outbound,
}

pub(in crate::leader::delivery) struct Connection {
    client: Client,
    /// Dropping it closes the socket, also if the database does not answer.
    _open: oneshot::Sender<()>,
}

/// For each row, the reason for which the database has refused it. Empty if it has accepted all.
type Refusals = Vec<Option<String>>;

/// The reason for which the rows of a batch must wait.
#[derive(Debug, thiserror::Error)]
pub(in crate::leader::delivery) enum InsertError {
    #[error("{0}")]
    Server(String),
    /// The database has accepted no row, and the schema may be the cause. Only further rows can show the opposite.
    #[error("{0}")]
    Schema(String),
}

impl Table {
    pub(in crate::leader::delivery) fn new(
        endpoint: &str,
        settings: Postgres,
        outbound: Outbound,
    ) -> Self {
        Self { endpoint: endpoint.to_ascii_lowercase(), settings, outbound }
    }

    pub(super) fn body_format(&self) -> BodyFormat {
        self.settings.body_format
    }

    /// Inserts the rows that the database accepts, except those that exist. Connects and creates the table if necessary.
    pub(in crate::leader::delivery) async fn insert(
        &self,
        connection: &mut Option<Connection>,
        rows: &[&Row],
    ) -> Result<Refusals, InsertError> {
        let open = match connection.take().filter(|known| !known.client.is_closed()) {
            Some(known) => known,
            None => timeout(CONNECT_TIME, Box::pin(self.connect()))
                .await
                .unwrap_or_else(|_| Err(describe_silence(CONNECT_TIME)))
                .map_err(InsertError::Server)?,
        };
        let client = &connection.insert(open).client;
        let work = async {
            let (refusals, has_skipped) = match self.run_insert(client, rows).await {
                Err(error) if error.code().is_some() && !has_class(&error, &SERVER_CLASSES) => {
                    self.check_schema(client).await?;
                    (self.insert_each(client, rows).await?, true)
                }
                inserted => (Ok(Refusals::new()), inserted? < rows.len() as u64),
            };
            if has_skipped {
                // An attempt that was interrupted while it waited for a standby may have left these rows on the primary alone.
                await_standbys(client).await?;
            }
            Ok(refusals)
        };
        let Ok(result) = timeout(INSERT_TIME, work).await else {
            let _ = timeout(CONNECT_TIME, Box::pin(self.cancel(client))).await;
            return Err(InsertError::Server(describe_silence(INSERT_TIME)));
        };
        result.unwrap_or_else(|error| Err(InsertError::Server(self.explain(&error))))
    }

    /// Runs an insert without rows, and checks what only a row would need: a transaction id, and the sequences of defaults.
    pub(in crate::leader::delivery) async fn test(&self) -> Result<(), String> {
        let mut connection = None;
        self.insert(&mut connection, &[]).await.map_err(|error| error.to_string())?;
        let Some(Connection { client, .. }) = &connection else { return Ok(()) };
        let table = self.settings.quoted_table();
        let check = async {
            client.batch_execute("BEGIN; SELECT txid_current(); ROLLBACK").await?;
            let found =
                client.query_typed(FIND_FORBIDDEN_SEQUENCE, &[(&table, Type::TEXT)]).await?;
            found.first().map(|row| row.try_get::<_, String>(0)).transpose()
        };
        match timeout(INSERT_TIME, check).await.map_err(|_| describe_silence(INSERT_TIME))? {
            Ok(None) => Ok(()),
            Ok(Some(name)) => {
                Err(format!("permission denied for sequence {name}; grant USAGE on it"))
            }
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Ends the statement of a connection. No timeout ends a commit that waits for a standby, so its backend would outlive the connection.
    async fn cancel(&self, client: &Client) -> Option<()> {
        let url = DatabaseUrl::parse(&self.settings.url).ok()?;
        let socket = self.outbound.connect_tcp(&url.host, url.port, CONNECT_TIME).await.ok()?;
        let token = client.cancel_token();
        if url.ssl_mode == SslMode::Disable {
            token.cancel_query_raw(socket, NoTls).await.ok()
        } else {
            token.cancel_query_raw(socket, self.prepare_tls(&url).ok()?).await.ok()
        }
    }

    fn prepare_tls(
        &self,
        url: &DatabaseUrl,
    ) -> Result<<MakeRustlsConnect as MakeTlsConnect<TcpStream>>::TlsConnect, OutboundError> {
        let mut tls = rustls::ClientConfig::clone(self.outbound.tls_config(&url.host)?);
        // PostgreSQL 17 refuses other protocols.
        tls.alpn_protocols = vec![b"postgresql".to_vec()];
        if url.ssl_mode == SslMode::VerifyCa {
            self.outbound.ignore_private_names(&mut tls);
        }
        let Ok(tls) = MakeTlsConnect::<TcpStream>::make_tls_connect(
            &mut MakeRustlsConnect::new(tls),
            &url.host,
        );
        Ok(tls)
    }

    async fn connect(&self) -> Result<Connection, String> {
        let url = DatabaseUrl::parse(&self.settings.url).map_err(str::to_owned)?;
        let mut config = Config::new();
        config.user(&url.user).dbname(&url.database).application_name("ironhub").ssl_mode(
            match url.ssl_mode {
                SslMode::Disable => config::SslMode::Disable,
                SslMode::Prefer => config::SslMode::Prefer,
                SslMode::Require | SslMode::VerifyCa => config::SslMode::Require,
            },
        );
        if let Some(password) = &self.settings.password {
            config.password(password);
        }
        if url.requires_channel_binding {
            config.channel_binding(ChannelBinding::Require);
        }
        let socket = self
            .outbound
            .connect_tcp(&url.host, url.port, CONNECT_TIME)
            .await
            .map_err(|error| error.to_string())?;
        // Without TLS, the machine needs no certificate authorities.
        let connected = if url.ssl_mode == SslMode::Disable {
            config.connect_raw(socket, NoTls).await.map(Connection::start)
        } else {
            let tls = self.prepare_tls(&url).map_err(|error| error.to_string())?;
            config.connect_raw(socket, tls).await.map(Connection::start)
        };
        connected.map_err(|error| {
            let distrust = error
                .source()
                .and_then(|cause| OutboundError::find_distrust(&url.host, cause.downcast_ref()?));
            match distrust {
                Some(error @ OutboundError::OtherName { .. }) => {
                    format!(
                        "{error}, or with a private authority add ?sslmode=verify-ca to the URL"
                    )
                }
                Some(error) => error.to_string(),
                None => match self.explain(&error) {
                    why if why.contains("server does not support TLS") => {
                        why + "; to connect without TLS, add ?sslmode=disable to the URL"
                    }
                    why => why,
                },
            }
        })
    }

    /// Runs an insert without rows, and creates a missing table if that is wanted.
    async fn check_schema(&self, client: &Client) -> Result<(), Error> {
        match self.run_insert(client, &[]).await {
            Err(error)
                if self.settings.create_table
                    && error.code() == Some(&SqlState::UNDEFINED_TABLE) =>
            {
                self.create(client).await?;
                self.run_insert(client, &[]).await.map(drop)
            }
            other => other.map(drop),
        }
    }

    async fn create(&self, client: &Client) -> Result<(), Error> {
        let table = self.settings.quoted_table();
        // IF NOT EXISTS alone fails when several nodes run it at the same time.
        let statements = format!(
            "{BEGIN}; SELECT pg_advisory_xact_lock(hashtext('ironhub {table}')); \
             CREATE TABLE IF NOT EXISTS {table} ({COLUMNS}, PRIMARY KEY ({KEY})); COMMIT"
        );
        client.batch_execute(&statements).await
    }

    /// Returns the number of new rows.
    async fn run_insert(&self, client: &Client, rows: &[&Row]) -> Result<u64, Error> {
        let statement = format!(
            "INSERT INTO {} ({INSERTED}) \
             SELECT $1, * FROM unnest($2, $3, $4, $5::jsonb[], $6::jsonb[], $7::jsonb[], $8, $9) ON CONFLICT ({KEY}) DO NOTHING",
            self.settings.quoted_table()
        );
        let columns: [(&(dyn ToSql + Sync), Type); 9] = [
            (&self.endpoint, Type::TEXT),
            (&column(rows, |row| row.time), Type::TIMESTAMPTZ_ARRAY),
            (&column(rows, |row| &row.device_id), Type::TEXT_ARRAY),
            (&column(rows, |row| &row.module_id), Type::TEXT_ARRAY),
            (&column(rows, |row| &row.properties), Type::TEXT_ARRAY),
            (&column(rows, |row| &row.system_properties), Type::TEXT_ARRAY),
            (&column(rows, |row| &row.body), Type::TEXT_ARRAY),
            (&column(rows, |row| row.body_bytes.as_deref()), Type::BYTEA_ARRAY),
            (&column(rows, |row| row.id), Type::INT8_ARRAY),
        ];
        // The client sends them in this order, in one round trip. After an error, COMMIT rolls back.
        let (begun, inserted, committed) = join3(
            client.batch_execute(BEGIN),
            client.execute_typed(&statement, &columns),
            client.batch_execute("COMMIT"),
        )
        .await;
        begun.and(inserted).and_then(|count| committed.map(|()| count))
    }

    /// Tries each row in a subtransaction. The loop runs in the database, because a round trip for each refused row would let one faulty
    /// device hold up all others. The texts are sent as bytes, so that a character that the database cannot encode concerns only its row,
    /// and moves its body to `body_bytes`.
    async fn insert_each(
        &self,
        client: &Client,
        rows: &[&Row],
    ) -> Result<Result<Refusals, InsertError>, Error> {
        let table = self.settings.quoted_table();
        let declare = format!(
            "DECLARE ironhub CURSOR FOR SELECT * FROM (SELECT $1, * FROM unnest($2, $3, $4, $5, $6, $7, $8, $9)) AS batch ({INSERTED})"
        );
        let columns: [(&(dyn ToSql + Sync), Type); 9] = [
            (&self.endpoint, Type::TEXT),
            (&column(rows, |row| row.time), Type::TIMESTAMPTZ_ARRAY),
            (&column(rows, |row| &row.device_id), Type::TEXT_ARRAY),
            (&column(rows, |row| &row.module_id), Type::TEXT_ARRAY),
            (&column(rows, |row| row.properties.as_bytes()), Type::BYTEA_ARRAY),
            (&column(rows, |row| row.system_properties.as_bytes()), Type::BYTEA_ARRAY),
            (&column(rows, |row| row.body.as_ref().map(String::as_bytes)), Type::BYTEA_ARRAY),
            (&column(rows, |row| row.body_bytes.as_deref()), Type::BYTEA_ARRAY),
            (&column(rows, |row| row.id), Type::INT8_ARRAY),
        ];
        // The first insert has no rows. It fails for faults of the table, and locks it against changes. `txid_current` fails near the
        // wraparound of transaction ids. A missing partition and a further column without a default count as faults of the schema.
        let program = format!(
            "DO $$ DECLARE ironhub_rows refcursor := 'ironhub'; ironhub_row record; ironhub_reasons text[] := '{{}}';
                ironhub_body jsonb; ironhub_constraint text; ironhub_column text; ironhub_doubt text := ''; BEGIN
                SET CONSTRAINTS ALL IMMEDIATE;
                PERFORM txid_current();
                INSERT INTO {table} ({INSERTED}) SELECT NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL WHERE false ON CONFLICT ({KEY}) DO NOTHING;
                LOOP
                    FETCH ironhub_rows INTO ironhub_row;
                    EXIT WHEN NOT FOUND;
                    BEGIN
                        ironhub_body := convert_from(ironhub_row.body, 'UTF8')::jsonb;
                    EXCEPTION WHEN data_exception OR feature_not_supported THEN
                        ironhub_body := NULL;
                        ironhub_row.body_bytes := ironhub_row.body;
                    END;
                    BEGIN
                        INSERT INTO {table} ({INSERTED}) VALUES (
                            ironhub_row.endpoint, ironhub_row.time, ironhub_row.device_id, ironhub_row.module_id,
                            convert_from(ironhub_row.properties, 'UTF8')::jsonb, convert_from(ironhub_row.system_properties, 'UTF8')::jsonb,
                            ironhub_body, ironhub_row.body_bytes, ironhub_row.id
                        ) ON CONFLICT ({KEY}) DO NOTHING;
                        ironhub_reasons := array_append(ironhub_reasons, NULL);
                    EXCEPTION WHEN OTHERS OR assert_failure THEN
                        IF SQLSTATE ~ '^({})' THEN RAISE; END IF;
                        GET STACKED DIAGNOSTICS ironhub_constraint = CONSTRAINT_NAME, ironhub_column = COLUMN_NAME;
                        IF SQLSTATE = '42501' AND SQLERRM NOT LIKE '%row-level security%'
                            OR SQLSTATE = '23514' AND ironhub_constraint = '' AND SQLERRM LIKE 'no partition%'
                            OR SQLSTATE = '23502' AND ironhub_column <> ALL (string_to_array('{INSERTED}', ', ')) AND EXISTS (
                                SELECT FROM pg_attribute WHERE attrelid = '{table}'::regclass AND attname = ironhub_column AND NOT atthasdef)
                        THEN
                            ironhub_doubt := format('%s (SQLSTATE %s)', left(SQLERRM, 4096), SQLSTATE);
                        ELSIF SQLSTATE <> '42501' AND SQLSTATE ~ '^({})' THEN
                            IF ironhub_doubt = '' THEN RAISE LOG '%', SQLERRM; END IF;
                            ironhub_doubt := format('the database refuses all rows with SQLSTATE %s; its log has the error', SQLSTATE);
                        END IF;
                        ironhub_reasons := array_append(ironhub_reasons, format('%s (SQLSTATE %s)', left(SQLERRM, 4096), SQLSTATE));
                    END;
                END LOOP;
                PERFORM set_config('ironhub.reasons', ironhub_reasons::text, true), set_config('ironhub.doubt', ironhub_doubt, true);
            END $$",
            SERVER_CLASSES.join("|"),
            SCHEMA_CLASSES.join("|")
        );
        // After an error, the caller closes the connection.
        client.batch_execute(BEGIN).await?;
        client.execute_typed(&declare, &columns).await?;
        client.batch_execute(&program).await?;
        let reasons = client
            .query_typed("SELECT unnest(current_setting('ironhub.reasons')::text[]), current_setting('ironhub.doubt')", &[])
            .await?;
        client.batch_execute("COMMIT").await?;
        let doubt: String =
            reasons.first().map(|row| row.try_get(1)).transpose()?.unwrap_or_default();
        let refusals = reasons
            .iter()
            .map(|row| Ok(row.try_get::<_, Option<String>>(0)?.map(|why| self.censor(why))))
            .collect::<Result<Refusals, Error>>()?;
        let is_fault = !doubt.is_empty() && refusals.iter().all(Option::is_some);
        Ok(if is_fault { Err(InsertError::Schema(self.censor(doubt))) } else { Ok(refusals) })
    }

    fn censor(&self, mut why: String) -> String {
        // A password such as `postgres` would become visible as a gap in a known text.
        if let Some(password) =
            self.settings.password.as_ref().filter(|password| password.len() > "postgres".len())
        {
            why = why.replace(password, MASKED);
        }
        why.truncate(why.floor_char_boundary(ERROR_BYTES_MAX));
        why
    }

    fn explain(&self, error: &Error) -> String {
        let mut why = self.censor(match (error.as_db_error(), error.source()) {
            (Some(error), _) => format!("{} (SQLSTATE {})", error.message(), error.code().code()),
            (None, Some(cause)) => format!("{error}: {cause}"),
            (None, None) => error.to_string(),
        });
        match error.code() {
            Some(&SqlState::UNDEFINED_TABLE) if !self.settings.create_table => {
                why += &format!(
                    "; to create the table, run `ironhub endpoint update {} --create-table`",
                    self.endpoint
                );
            }
            Some(&SqlState::INVALID_COLUMN_REFERENCE) => {
                why += &format!("; the table needs a unique index on ({KEY})")
            }
            _ => {}
        }
        why
    }
}

impl Connection {
    fn start(
        (client, socket): (Client, impl Future<Output = Result<(), Error>> + Send + 'static),
    ) -> Self {
        let (open, closed) = oneshot::channel();
        tokio::spawn(async move {
            // The client gets the errors.
            tokio::select! {
                _ = socket => {}
                () = closed.then(|_| sleep(CLOSE_TIME)) => {}
            }
        });
        Self { client, _open: open }
    }
}

async fn await_standbys(client: &Client) -> Result<(), Error> {
    match client.batch_execute(&format!("{BEGIN}; {AWAIT_STANDBYS}; COMMIT")).await {
        // Some providers withhold the function. Their databases must still get rows.
        Err(error) if has_class(&error, &["42", "0A"]) => client.batch_execute("ROLLBACK").await,
        other => other,
    }
}

fn column<'a, T>(rows: &[&'a Row], value: fn(&'a Row) -> T) -> Vec<T> {
    rows.iter().copied().map(value).collect()
}

fn describe_silence(time: Duration) -> String {
    format!("the database did not answer within {} s", time.as_secs())
}

fn has_class(error: &Error, classes: &[&str]) -> bool {
    error.code().is_some_and(|state| classes.iter().any(|class| state.code().starts_with(class)))
}
