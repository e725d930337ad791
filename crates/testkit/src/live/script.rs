//! Uses a session over HTTP and JSON, as a script does.

use serde_json::{Value, json};

use super::http::{Http, HttpClient};
use super::{eventually, new_key};

/// A session at one node. `open` gives it a TTL of 60 s, and nothing renews it automatically.
pub struct Script {
    pub http: HttpClient,
    pub session: u64,
    pub key: String,
}

impl Script {
    pub async fn open(http: HttpClient) -> Self {
        Self::open_with(http, &new_key()).await
    }

    pub async fn open_with(http: HttpClient, key: &str) -> Self {
        let open = json!({ "key": key, "client": "a script", "ttl_ms": 60_000 });
        let opened = http.post("/v1/open_session", &open).await.unwrap();
        assert_eq!(opened.status, 200, "{opened:?}");
        let session = opened.json()["session"].as_u64().unwrap();
        Self { http, session, key: key.to_owned() }
    }

    /// Calls `/v1/{operation}`. The body has the session's key and the fields of `more`.
    pub async fn call(&self, operation: &str, more: Value) -> Http {
        self.http
            .post(&format!("/v1/{operation}"), &merged(json!({ "key": self.key }), &more))
            .await
            .expect("a response")
    }

    /// Like [`Script::call`], but repeats the request while there is no leader.
    pub async fn insist(&self, operation: &str, more: Value) -> Http {
        eventually("a response", async || {
            let response = self.call(operation, more.clone()).await;
            (![503, 504].contains(&response.status)).then_some(response)
        })
        .await
    }

    /// Acquires one lock, by default "orders/shard-7" without a lock-delay. The fields of `part` are added to the entry in
    /// `locks`, and override these defaults. The fields of `more` are added to the request.
    pub async fn acquire(&self, number: u64, part: Value, more: Value) -> Http {
        let part = merged(json!({ "lock": "orders/shard-7", "lock_delay_ms": 0 }), &part);
        self.insist("acquire", merged(json!({ "number": number, "locks": [part] }), &more)).await
    }

    pub async fn release(&self, grant: &Value) -> Http {
        self.insist("release", json!({ "number": grant["number"], "token": grant["token"] })).await
    }
}

/// Adds the fields of `more` to a JSON object.
pub fn merged(mut object: Value, more: &Value) -> Value {
    let fields = object.as_object_mut().unwrap();
    fields.extend(more.as_object().unwrap().clone());
    object
}
