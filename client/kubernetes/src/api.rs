//! Requests to the API server of Kubernetes, with the service account of this pod.

use std::time::Duration;

use highwater_tls::pem::Pem;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use ureq::Agent;
use ureq::http::{Method, Request, StatusCode};

use crate::objects::{Claim, Pod, StatefulSet};

/// Where the kubelet mounts the service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(10);
/// etcd stores objects of 1.5 MiB at most.
const RESPONSE_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("{0}; this command runs in a pod of the Helm chart, with a service account")]
    NoAccount(String),
    #[error("the request {request} to Kubernetes failed: {cause}")]
    Failed { request: String, cause: String },
    #[error("Kubernetes rejected {request} with {status}: {message}")]
    Rejected {
        request: String,
        status: StatusCode,
        message: String,
    },
}

/// The API server, limited to the namespace of this pod.
#[derive(Debug)]
pub struct Api {
    agent: Agent,
    server: String,
    namespace: String,
}

fn variable(name: &str) -> Result<String, ApiError> {
    std::env::var(name).map_err(|_| ApiError::NoAccount(format!("${name} is not set")))
}

fn account_file(name: &str) -> Result<String, ApiError> {
    let path = format!("{ACCOUNT}/{name}");
    match std::fs::read_to_string(&path) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(error) => Err(ApiError::NoAccount(format!("cannot read {path}: {error}"))),
    }
}

impl Api {
    pub fn in_pod() -> Result<Api, ApiError> {
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let server = match host.contains(':') {
            true => format!("https://[{host}]:{port}"),
            false => format!("https://{host}:{port}"),
        };

        let authority = Pem::read(format!("{ACCOUNT}/ca.crt")).map_err(ApiError::NoAccount)?;
        Ok(Api {
            agent: highwater_http::agent(Some(&authority), TIMEOUT).map_err(ApiError::NoAccount)?,
            server,
            namespace: account_file("namespace")?,
        })
    }

    pub fn stateful_set(&self, name: &str) -> Result<StatefulSet, ApiError> {
        self.call(Method::GET, &self.stateful_set_path(name), None)
    }

    pub fn pod(&self, name: &str) -> Result<Option<Pod>, ApiError> {
        optional(self.call(Method::GET, &self.path("pods", name), None))
    }

    pub fn claim(&self, name: &str) -> Result<Option<Claim>, ApiError> {
        let path = self.path("persistentvolumeclaims", name);
        optional(self.call(Method::GET, &path, None))
    }

    /// Stops a pod if its disruption budget allows that.
    pub fn evict(&self, pod: &Pod) -> Result<(), ApiError> {
        let body = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.metadata.name},
            "deleteOptions": {"preconditions": {"uid": pod.metadata.uid}},
        });
        let path = self.path("pods", &pod.metadata.name) + "/eviction";
        self.change(Method::POST, &path, &body)
    }

    /// Deletes a pod regardless of its disruption budget, unless it has changed since it was read.
    pub fn delete(&self, pod: &Pod) -> Result<(), ApiError> {
        let metadata = &pod.metadata;
        let body = json!({
            "preconditions": {"uid": metadata.uid, "resourceVersion": metadata.resource_version},
        });
        self.change(Method::DELETE, &self.path("pods", &metadata.name), &body)
    }

    pub fn resize(&self, claim: &Claim, size: &str) -> Result<(), ApiError> {
        let body = json!({
            "metadata": {"resourceVersion": claim.metadata.resource_version},
            "spec": {"resources": {"requests": {"storage": size}}},
        });
        let path = self.path("persistentvolumeclaims", &claim.metadata.name);
        self.change(Method::PATCH, &path, &body)
    }

    fn path(&self, resource: &str, name: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}/{name}", self.namespace)
    }

    fn stateful_set_path(&self, name: &str) -> String {
        let namespace = &self.namespace;
        format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}")
    }

    fn change(&self, method: Method, path: &str, body: &Value) -> Result<(), ApiError> {
        self.call::<Value>(method, path, Some(body)).map(drop)
    }

    fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, ApiError> {
        let request = format!("{method} {path}");
        let failed = |cause: &dyn std::fmt::Display| ApiError::Failed {
            request: request.clone(),
            cause: cause.to_string(),
        };

        // The kubelet renews the token, so each request reads it again.
        let token = account_file("token")?;
        let (status, response) = self
            .send(method, path, &token, body)
            .map_err(|error| failed(&error))?;
        if status.is_success() {
            return serde_json::from_slice(&response).map_err(|error| failed(&error));
        }

        // A proxy may respond without Kubernetes' Status object.
        let details: Value = serde_json::from_slice(&response).unwrap_or_default();
        let message = details["message"].as_str().unwrap_or("no reason is given");
        Err(ApiError::Rejected {
            request,
            status,
            message: message.to_owned(),
        })
    }

    fn send(
        &self,
        method: Method,
        path: &str,
        token: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Vec<u8>), ureq::Error> {
        let content_type = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.server))
            .header("Authorization", format!("Bearer {token}"))
            .header("Content-Type", content_type)
            .body(body.map(Value::to_string).unwrap_or_default())?;
        let request = self.agent.configure_request(request);
        let mut response = self
            .agent
            .run(request.http_status_as_error(false).build())?;

        let reader = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX);
        let bytes = reader.read_to_vec()?;
        Ok((response.status(), bytes))
    }
}

/// Turns "not found" into `None`.
fn optional<T>(result: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    match result {
        Err(ApiError::Rejected { status, .. }) if status == StatusCode::NOT_FOUND => Ok(None),
        other => other.map(Some),
    }
}
