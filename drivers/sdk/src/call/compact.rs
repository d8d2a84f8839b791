//! Requests and answers in [postcard](https://postcard.jamesmunns.com/wire-format): a fraction of the bytes of JSON, for two ends that
//! have the same types.

use std::convert::Infallible;
use std::sync::Arc;

use net_shell::log::{unreadable, unwritable};
use postcard::de_flavors::{Flavor, Slice};
use postcard::{DecodeError, DeserializerError, UnexpectedEnd};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::serve::{Serve, answer_of, misunderstood, refusal};
use super::{Call, Callee, Caller, Refused};
use crate::{Mesh, Peer};

/// Bytes of the stack that reading one value may take. Postcard has no limit of its own, and a type that contains itself is read by
/// recursion: a few kilobytes from a peer would end the program.
const STACK: usize = 128 << 10;

/// Bytes that end when whoever reads them has gone too deep. Each level of a value reads some.
struct Shallow<'a> {
    bytes: Slice<'a>,
    top: usize,
}

/// Where the stack is now.
#[inline(never)]
fn stack() -> usize {
    let here = 0u8;
    std::ptr::from_ref(std::hint::black_box(&here)).addr()
}

/// Why there is no further byte.
#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error(transparent)]
    End(#[from] UnexpectedEnd),
    #[error(
        "it is nested too deeply or has large arrays (reading may take {STACK} bytes of the stack): use JSON for it"
    )]
    Deep,
}

impl<'a> Flavor<'a> for Shallow<'a> {
    type Remainder = &'a [u8];
    type PopError = Stop;
    type FinalizeError = Infallible;

    fn pop(&mut self) -> Result<u8, Stop> {
        if self.top.abs_diff(stack()) > STACK { Err(Stop::Deep) } else { Ok(self.bytes.pop()?) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.bytes.size_hint()
    }

    fn try_take_n(&mut self, count: usize) -> Result<&'a [u8], Stop> {
        Ok(self.bytes.try_take_n(count)?)
    }

    fn finalize(self) -> Result<&'a [u8], Infallible> {
        self.bytes.finalize()
    }
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    let mut from = postcard::Deserializer::from_flavor(Shallow { bytes: Slice::new(body), top: stack() });
    match T::deserialize(&mut from).and_then(|value| Ok((value, from.finalize()?))) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => {
            Err(format!("{} bytes are left over: the two ends have different types", rest.len()))
        }
        Err(DeserializerError::Decode(DecodeError::Pop(why @ Stop::Deep))) => Err(why.to_string()),
        Err(why) => Err(unreadable(&why).into()),
    }
}

fn encode(value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, String> {
    postcard::to_vec(value).map_err(|why| unwritable(&why).into())
}

fn call<A: DeserializeOwned>(to: Callee, service: &str, request: &(impl Serialize + ?Sized)) -> Call<A> {
    Call::new(to, service, encode(request), |body| decode(&body))
}

impl Mesh {
    /// As [`Self::serve`], with requests and answers in postcard. That has no names of fields, so callers need the same types, and a new field
    /// makes a new service. A request that is nested more than some hundred levels deep is refused, and so may be one with
    /// arrays of kilobytes in place of a `Vec`. The caller says how long a collection is: use none whose elements take no bytes, as
    /// in `Vec<()>`.
    ///
    /// ```
    /// # async fn run() -> net_sdk::Result<()> {
    /// let mesh = net_sdk::Mesh::builder().bind("127.0.0.1:0").start().await?;
    /// let _on = mesh.serve_postcard("sum", |_, all: Vec<u32>| async move { Ok(all.iter().sum::<u32>()) }).await?;
    /// assert_eq!(mesh.call_postcard::<u32>("sum", &vec![1u32, 2, 3]).await?, 6);
    /// # Ok(()) }
    /// # tokio::runtime::Runtime::new().unwrap().block_on(run()).unwrap();
    /// ```
    pub fn serve_postcard<Q, A, F, W>(&self, service: &str, handler: F) -> Serve
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + Send + 'static,
        F: Fn(Caller, Q) -> W + Send + Sync + 'static,
        W: Future<Output = Result<A, Refused>> + Send + 'static,
    {
        let handler = Arc::new(handler);
        self.answer(service, false, move |caller, body| {
            let handler = handler.clone();
            async move {
                match decode(&body) {
                    Ok(request) => {
                        let answer = handler(caller, request).await;
                        answer
                            .and_then(|answer| encode(&answer).map_err(Refused::new))
                            .map_or_else(refusal, answer_of)
                    }
                    Err(why) => misunderstood(why),
                }
            }
        })
    }

    /// As [`Self::call`], of a service that [speaks postcard](Self::serve_postcard).
    pub fn call_postcard<A: DeserializeOwned>(
        &self,
        service: &str,
        request: &(impl Serialize + ?Sized),
    ) -> Call<A> {
        call(self.into(), service, request)
    }
}

impl Peer {
    /// As [`Self::call`], of a service that [speaks postcard](Mesh::serve_postcard).
    pub fn call_postcard<A: DeserializeOwned>(
        &self,
        service: &str,
        request: &(impl Serialize + ?Sized),
    ) -> Call<A> {
        call(self.into(), service, request)
    }
}
