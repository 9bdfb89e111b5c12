//! A real BIND on the loopback interface, which is the primary server of `example.com`.

use std::{collections::BTreeSet, process::Command, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hickory_proto::{
    op::{Message, OpCode, Query, ResponseCode, UpdateMessage as _},
    rr::{
        DNSClass, Name, RData, Record, RecordType, TSigner,
        rdata::{CNAME, tsig::TsigAlgorithm},
    },
};
use tokio::net::UdpSocket;

use super::{Folder, eventually, free_port, process::Process, programs};

/// The TSIG key `evenkeel`, in base64.
pub const KEY: &str = "ZXZlbmtlZWwtdGVzdC1rZXktb2YtMzItYnl0ZXMtLS0=";

pub struct Bind {
    pub port: u16,
    pub process: Process,
    _folder: Folder,
}

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn exchange(port: u16, message: &Message) -> Result<Message, Error> {
    let (socket, mut buffer) = (UdpSocket::bind("127.0.0.1:0").await?, [0; 512]);
    socket
        .send_to(&message.to_vec()?, ("127.0.0.1", port))
        .await?;
    let length = tokio::time::timeout(Duration::from_secs(2), socket.recv(&mut buffer)).await??;
    Ok(Message::from_vec(&buffer[..length])?)
}

/// Returns the data of the records with which a server answers, and their lowest TTL.
pub async fn resolve(
    port: u16,
    name: &str,
    type_: &str,
) -> Result<(BTreeSet<String>, u32), String> {
    let ask = async {
        let (type_, mut message) = (type_.parse::<RecordType>()?, Message::query());
        message.add_query(Query::query(Name::from_ascii(format!("{name}."))?, type_));
        let mut answers = exchange(port, &message).await?.answers;
        answers.retain(|one| one.record_type() == type_);
        let text = |data: &RData| match data {
            RData::SOA(soa) => soa.serial.to_string(),
            data => data.to_string(),
        };
        let ttl = answers.iter().map(|one| one.ttl).min().unwrap_or(0);
        Ok::<_, Error>((answers.iter().map(|one| text(&one.data)).collect(), ttl))
    };
    ask.await.map_err(|error| error.to_string())
}

impl Bind {
    /// Starts the server. `records` are further lines of the zone's file. The key may write any name but `locked`.
    pub async fn start(records: &str) -> Self {
        programs::require("named");
        // A free port is reserved by its UDP socket, which the server needs too. So it stands for one in the range below.
        let is_free = |port: &u16| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok();
        let port = (0..100)
            .map(|_| free_port() - 10_000)
            .find(is_free)
            .expect("a free port");
        let folder = Folder::new();
        folder.write(
            "zone",
            &format!("$TTL 60\n@ SOA ns admin 1 60 60 600 1\n@ NS ns\nns A 127.0.0.1\n{records}\n"),
        );
        folder.write("named.conf", &format!(
            r#"options {{ directory "."; pid-file none; session-keyfile none; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
                recursion no; notify no; dnssec-validation no; }};
            controls {{ }};
            key evenkeel {{ algorithm hmac-sha256; secret "{KEY}"; }};
            zone "example.com" {{ type primary; file "zone"; allow-transfer {{ key evenkeel; }};
                update-policy {{ deny evenkeel name locked.example.com. ANY; grant evenkeel zonesub A AAAA CNAME TXT; }}; }};"#
        ));
        let mut command = Command::new("named");
        command
            .args(["-g", "-n", "1", "-c"])
            .arg(folder.path().join("named.conf"))
            .current_dir(folder.path());
        let process = Process::start("named", &mut command, &folder.path().join("log"))
            .expect("named starts");
        let bind = Self {
            port,
            process,
            _folder: folder,
        };
        bind.wait_for("ns.example.com", "A", &["127.0.0.1"]).await;
        bind
    }

    /// Returns the DNSZone `example` for a namespace, and the Secret in it. `spec` has further fields.
    pub fn zone(&self, namespace: &str, spec: &str) -> String {
        format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: tsig, namespace: {namespace}}}, stringData: {{secret: '{KEY}'}}}}\n---\n
            {{apiVersion: traffic.evenkeel.io/v1alpha1, kind: DNSZone, metadata: {{name: example}}, spec: {{zone: example.com, namespaces: [{namespace}],
              rfc2136: {{server: '127.0.0.1:{}', keyName: evenkeel, secretRef: {{namespace: {namespace}, name: tsig}}}}, {spec}}}}}",
            self.port
        )
    }

    /// Replaces the records of one name and type, as another user of the zone might. `data` has IP addresses or a host name.
    pub async fn replace(&self, owner: &str, type_: &str, ttl: u32, data: &[&str]) {
        let name = |text: &str| Name::from_ascii(format!("{text}.")).expect("a name");
        let mut message = Message::query();
        message.metadata.op_code = OpCode::Update;
        message.add_zone(Query::query(name("example.com"), RecordType::SOA));
        let mut set =
            Record::update0(name(owner), 0, type_.parse().expect("a type")).into_record_of_rdata();
        set.dns_class = DNSClass::ANY;
        message.add_update(set);
        for text in data {
            let data = match text.parse::<std::net::IpAddr>() {
                Ok(ip) => ip.into(),
                Err(_) => RData::CNAME(CNAME(name(text))),
            };
            message.add_update(Record::from_rdata(name(owner), ttl, data));
        }
        let signer = TSigner::new(
            STANDARD.decode(KEY).expect("a key"),
            TsigAlgorithm::HmacSha256,
            name("evenkeel"),
            300,
        )
        .expect("a signer");
        (message.finalize(&signer, crate::clock::now().as_second().unsigned_abs()))
            .expect("a signature");
        assert_eq!(
            exchange(self.port, &message)
                .await
                .expect("named answers")
                .response_code,
            ResponseCode::NoError
        );
    }

    /// Returns the zone's serial number, which each update that changes something raises by one.
    pub async fn serial(&self) -> u32 {
        let (serials, _) = resolve(self.port, "example.com", "SOA")
            .await
            .expect("named answers");
        serials
            .first()
            .and_then(|one| one.parse().ok())
            .expect("the zone has a serial")
    }

    pub async fn wait_for(&self, name: &str, type_: &str, expected: &[&str]) {
        eventually(
            &format!("{name} has the {type_} records {expected:?}"),
            Duration::from_mins(1),
            async || {
                let (found, _) = resolve(self.port, name, type_).await?;
                found
                    .iter()
                    .eq(expected)
                    .then_some(())
                    .ok_or(format!("{found:?}"))
            },
        )
        .await;
    }
}
