//! The streams of the fake kubelet. It runs no command.
//!
//! | Request | Response |
//! |---|---|
//! | logs | `CLUSTER NAMESPACE/POD`, and with `follow` a `tick` every 200 ms. With `limitBytes`, that many bytes at full speed. |
//! | logs of a container named `markup` | The same, with a line of HTML. |
//! | exec or attach without input | The cluster and the command. The command `false` fails. |
//! | exec or attach with input | The input. For `tar`, its length. |
//! | port-forward | What is sent to the port. |

use std::{convert::Infallible, io, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_api::request::query::Query;
use evenkeel_member::proxy::stream::{ProxyBody, boxed, whole};
use futures::{StreamExt as _, stream};
use http::{Request, Response, StatusCode};
use http_body_util::StreamBody;
use hyper::{
    body::{Frame, Incoming},
    server::conn::http1,
    service::service_fn,
    upgrade::Upgraded,
};
use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use serde_json::json;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::spdy::{Event, Session};
use crate::ca::Identity;

static FILLER: [u8; 1 << 16] = [b'x'; 1 << 16];

/// Serves on loopback, and returns the port.
pub async fn serve(cluster: &str, identity: &Identity) -> (u16, AbortOnDropHandle<()>) {
    let chain = vec![
        CertificateDer::from_pem_slice(identity.certificate.as_bytes()).expect("a certificate"),
    ];
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).expect("a key");
    let tls = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    )
    .with_safe_default_protocol_versions();
    let tls = tls
        .and_then(|tls| tls.with_no_client_auth().with_single_cert(chain, key))
        .expect("a TLS configuration");
    let (acceptor, cluster) = (
        tokio_rustls::TlsAcceptor::from(Arc::new(tls)),
        Arc::<str>::from(cluster),
    );
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let serving = tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let _ = socket.set_nodelay(true);
            let (accepting, cluster) = (acceptor.accept(socket), Arc::clone(&cluster));
            tokio::spawn(async move {
                let service = service_fn(|request| std::future::ready(answer(&cluster, request)));
                let socket = TokioIo::new(accepting.await.ok()?);
                http1::Builder::new()
                    .serve_connection(socket, service)
                    .with_upgrades()
                    .await
                    .ok()
            });
        }
    });
    (port, AbortOnDropHandle::new(serving))
}

fn answer(cluster: &str, request: Request<Incoming>) -> http::Result<Response<ProxyBody>> {
    let (path, query) = (
        request.uri().path().to_owned(),
        Query::parse(request.uri().query().unwrap_or_default()),
    );
    let (is_exec, protocol) = match path.split('/').collect::<Vec<_>>()[..] {
        [_, "containerLogs", namespace, pod, container] => {
            let markup = if container == "markup" {
                "<img src=x onerror=alert(1)><b>log</b>\n"
            } else if query.flag("previous") {
                "the previous run\n"
            } else {
                ""
            };
            return Ok(Response::new(logs(
                format!("{cluster} {namespace}/{pod}\n{markup}"),
                &query,
            )));
        }
        // A kubelet without WebSockets leaves their translation to kube-apiserver.
        _ if request
            .headers()
            .get("upgrade")
            .is_none_or(|upgrade| upgrade != "SPDY/3.1") =>
        {
            return Response::builder()
                .status(StatusCode::BAD_REQUEST)
                .body(whole(""));
        }
        [_, "exec" | "attach", ..] => (true, "v4.channel.k8s.io"),
        _ => (false, "portforward.k8s.io"),
    };
    let cluster = cluster.to_owned();
    tokio::spawn(async move {
        let session = Session::new(TokioIo::new(
            hyper::upgrade::on(request)
                .await
                .map_err(io::Error::other)?,
        ));
        if is_exec {
            exec(session, &cluster, &query).await
        } else {
            port_forward(session).await
        }
    });
    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header("connection", "Upgrade");
    response
        .header("upgrade", "SPDY/3.1")
        .header("x-stream-protocol-version", protocol)
        .body(whole(""))
}

fn logs(first: String, query: &Query) -> ProxyBody {
    let chunks = match query.text("limitBytes").parse::<usize>() {
        Ok(size) => stream::iter((0..size).step_by(FILLER.len()))
            .map(move |at| Bytes::from_static(&FILLER[..FILLER.len().min(size - at)]))
            .boxed(),
        Err(_) if query.flag("follow") => {
            let ticks = stream::repeat(())
                .then(|()| tokio::time::sleep(Duration::from_millis(200)))
                .map(|()| Bytes::from("tick\n"));
            stream::iter([first.into()]).chain(ticks).boxed()
        }
        Err(_) => return whole(first),
    };
    boxed(StreamBody::new(
        chunks.map(|chunk| Ok::<_, Infallible>(Frame::data(chunk))),
    ))
}

async fn exec(
    mut session: Session<TokioIo<Upgraded>>,
    cluster: &str,
    query: &Query,
) -> io::Result<()> {
    let count = 1 + ["input", "output", "error", "tty"]
        .into_iter()
        .filter(|name| query.flag(name))
        .count();
    let (has_input, command) = (
        query.flag("input"),
        query.all("command").collect::<Vec<_>>().join(" "),
    );
    // The order is: status, input, output, errors.
    let (mut streams, mut input, mut is_reading) = (Vec::new(), Vec::new(), has_input);
    while streams.len() < count || is_reading {
        match session.next().await? {
            Event::Opened(stream) => streams.push(stream),
            Event::Data(stream, bytes, is_last) if has_input && streams.get(1) == Some(&stream) => {
                input.extend(bytes);
                is_reading = !is_last;
            }
            Event::Data(..) => {}
        }
    }
    let output = match has_input {
        true if command.starts_with("tar") => format!("{} bytes\n", input.len()).into_bytes(),
        true => input,
        false => format!("{cluster} {command}\n").into_bytes(),
    };
    for chunk in output.chunks(1 << 15) {
        session
            .send(streams[1 + usize::from(has_input)], chunk, false)
            .await?;
    }
    let status = if command == "false" || command.starts_with("test ") {
        json!({"status": "Failure", "reason": "NonZeroExitCode", "details": {"causes": [{"reason": "ExitCode", "message": "1"}]}})
    } else {
        json!({"status": "Success"})
    };
    session
        .send(streams[0], status.to_string().as_bytes(), false)
        .await?;
    for stream in streams {
        session.send(stream, &[], true).await?;
    }
    loop {
        session.next().await?;
    }
}

async fn port_forward(mut session: Session<TokioIo<Upgraded>>) -> io::Result<()> {
    loop {
        // A client closes each error stream at once, and gets the same back.
        if let Event::Data(stream, bytes, is_last) = session.next().await? {
            session.send(stream, &bytes, is_last).await?;
        }
    }
}
