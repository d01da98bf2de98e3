//! The five SASL frames (OASIS AMQP 1.0 5.3.3).

use bytes::{Bytes, BytesMut};

use super::codec::{Compound, DecodeError, Decoder, Symbol, Text, put_composite};

const MECHANISMS: u8 = 0x40;
const INIT: u8 = 0x41;
const CHALLENGE: u8 = 0x42;
const RESPONSE: u8 = 0x43;
const OUTCOME: u8 = 0x44;

/// The result of the authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslCode {
    /// The client is authenticated, or will authenticate later with `$cbs`.
    Ok = 0,
    /// The credentials are wrong.
    Auth = 1,
    /// An error that is not related to the credentials.
    System = 2,
    SystemPermanent = 3,
    SystemTemporary = 4,
}

impl SaslCode {
    fn from_byte(byte: u8) -> Result<Self, DecodeError> {
        Ok(match byte {
            0 => Self::Ok,
            1 => Self::Auth,
            2 => Self::System,
            3 => Self::SystemPermanent,
            4 => Self::SystemTemporary,
            _ => return Err(DecodeError::Expected("a sasl code")),
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SaslFrame {
    /// The mechanisms that the server offers.
    Mechanisms(Vec<Symbol>),
    /// The mechanism that the client chose.
    Init {
        mechanism: Symbol,
        initial_response: Option<Bytes>,
        /// The host name of the hub. Some clients append a path.
        hostname: Option<Text>,
    },
    Challenge(Bytes),
    Response(Bytes),
    Outcome {
        code: SaslCode,
        additional_data: Option<Bytes>,
    },
}

impl SaslFrame {
    /// Decodes the body of a SASL frame.
    pub fn decode(body: &Bytes) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(body);
        let code = decoder.descriptor(code_of_name)?;
        let code = u8::try_from(code).map_err(|_| DecodeError::UnknownDescriptor)?;
        decoder.list(|fields| {
            Ok(match code {
                MECHANISMS => Self::Mechanisms(fields.symbols()?),
                INIT => Self::Init {
                    mechanism: fields.symbol()?.ok_or(DecodeError::Missing("mechanism"))?,
                    initial_response: fields.binary()?,
                    hostname: fields.text()?,
                },
                CHALLENGE => {
                    Self::Challenge(fields.binary()?.ok_or(DecodeError::Missing("challenge"))?)
                }
                RESPONSE => {
                    Self::Response(fields.binary()?.ok_or(DecodeError::Missing("response"))?)
                }
                OUTCOME => Self::Outcome {
                    code: SaslCode::from_byte(fields.mandatory_integer("code")?)?,
                    additional_data: fields.binary()?,
                },
                _ => return Err(DecodeError::UnknownDescriptor),
            })
        })
    }

    /// Appends the body of a SASL frame.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Mechanisms(symbols) => put_composite(out, MECHANISMS, |list| {
                list.symbols(symbols);
            }),
            Self::Init { mechanism, initial_response, hostname } => {
                put_composite(out, INIT, |list| {
                    list.symbol(mechanism.as_str());
                    list.optional(initial_response.as_deref(), Compound::binary);
                    list.text_or_null(hostname.as_ref().map(Text::as_str));
                });
            }
            Self::Challenge(bytes) => put_composite(out, CHALLENGE, |list| {
                list.binary(bytes);
            }),
            Self::Response(bytes) => put_composite(out, RESPONSE, |list| {
                list.binary(bytes);
            }),
            Self::Outcome { code, additional_data } => put_composite(out, OUTCOME, |list| {
                list.ubyte(*code as u8);
                list.optional(additional_data.as_deref(), Compound::binary);
            }),
        }
    }
}

fn code_of_name(name: &str) -> Option<u64> {
    let code = match name {
        "amqp:sasl-mechanisms:list" => MECHANISMS,
        "amqp:sasl-init:list" => INIT,
        "amqp:sasl-challenge:list" => CHALLENGE,
        "amqp:sasl-response:list" => RESPONSE,
        "amqp:sasl-outcome:list" => OUTCOME,
        _ => return None,
    };
    Some(code.into())
}
