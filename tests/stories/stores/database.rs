//! Hubs that share a database, and a database that is failing.

use std::sync::Arc;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use muster_pki::Authority;
use serde_json::json;

use super::fixture::{Hub, MAPS, WORKS, map, revision, shared, template, until, work};
use crate::stories::large_works;
use crate::support::middleboxes::Middlebox;
use crate::support::muster::{Muster, hub_kubeconfig};
use crate::support::postgres::{PASSWORD, Postgres};
use crate::support::proxy::Proxy;
use crate::support::{Rest, Servers, Story, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        three_hubs_are_one_api,
        an_agent_leaves_a_hub_that_has_lost_its_database,
        a_hub_starts_without_its_database_and_waits_for_it,
        a_full_or_slow_database_is_reported_until_it_recovers,
        an_older_schema_is_migrated_and_a_newer_one_is_left_alone,
        tls_verifies_the_database_and_the_password_is_reread,
        old_versions_are_compacted,
        a_hub_with_another_ca_does_not_lead,
    ]
}

/// A hub on a database of its own.
async fn alone(servers: &Servers, settings: &str) -> Result<(Postgres, Hub, Rest)> {
    let (database, dir) = (
        servers.postgres().await?,
        servers.new_dir(&unique_name("alone"))?,
    );
    let settings = shared(&dir.join("data"), &database, database.address()) + settings;
    let hub = Hub::start(dir, &settings).await?;
    let rest = hub.rest().await?;
    Ok((database, hub, rest))
}

/// Checks that the hub is not ready and refuses a write, both for this reason.
async fn refuses(hub: &Hub, reason: &str) -> Result<()> {
    hub.is_not_ready(reason).await?;
    let answer = hub.rest().await?.post(MAPS, &map("refused")).await?;
    ensure!(answer.code == 503, "{answer:?}");
    ensure!(
        answer.body["message"]
            .to_string()
            .contains("storage is unavailable"),
        "{answer:?}"
    );
    hub.process
        .metric_is("muster_storage_failing", "hub", 1.0)
        .await
}

async fn recovers(hub: &Hub) -> Result<()> {
    hub.is_ready().await?;
    hub.rest()
        .await?
        .post(MAPS, &map(&unique_name("after")))
        .await?
        .created()?;
    ensure!(!hub.log()?.contains(PASSWORD), "{}", hub.log()?);
    Ok(())
}

async fn three_hubs_are_one_api(servers: Arc<Servers>) -> Result<()> {
    let (database, dir) = (
        servers.postgres().await?,
        servers.new_dir(&unique_name("three"))?,
    );
    let settings = shared(&dir.join("data"), &database, database.address());
    // Together, they race to create the tables, the CA and the default objects.
    let hubs =
        try_join_all(["a", "b", "c"].map(|name| Hub::start(dir.join(name), &settings))).await?;
    let apis = try_join_all(hubs.iter().map(Hub::rest)).await?;
    database
        .returns(
            "SELECT count(*) FROM pg_stat_activity WHERE usename = 'muster'",
            "3",
        )
        .await?;

    let mut counter = map("counter");
    counter["data"] = json!({"n": "0"});
    let start = revision(&apis[0].post(MAPS, &counter).await?.created()?)?;
    let path = &format!("{MAPS}/counter");
    let mut watch = apis[2]
        .watch(&format!("{MAPS}?watch=true&resourceVersion={start}"))
        .await?;
    let count = async |api: &Rest, other: &Rest| -> Result<()> {
        let mut left = 20;
        while left > 0 {
            let mut counter = api.get(path).await?.ok()?;
            let next = counter["data"]["n"]
                .as_str()
                .unwrap_or_default()
                .parse::<u32>()?
                + 1;
            counter["data"]["n"] = next.to_string().into();
            let answer = api.put(path, &counter).await?;
            if answer.code != 409 {
                let written = revision(&answer.ok()?)?;
                ensure!(
                    revision(&other.get(path).await?.ok()?)? >= written,
                    "a stale read"
                );
                left -= 1;
            }
        }
        Ok(())
    };
    tokio::try_join!(
        count(&apis[0], &apis[1]),
        count(&apis[1], &apis[2]),
        count(&apis[2], &apis[0])
    )?;
    for expected in 1..=60 {
        let seen = watch.next_is("MODIFIED").await?;
        ensure!(seen["data"]["n"] == json!(expected.to_string()), "{seen}");
    }
    let same = map("same");
    let answers = try_join_all(apis.iter().map(|api| api.post(MAPS, &same))).await?;
    let mut codes: Vec<_> = answers.iter().map(|answer| answer.code).collect();
    codes.sort_unstable();
    ensure!(codes == [201, 409, 409], "{answers:?}");
    Box::pin(types_and_namespaces_are_shared(&apis, &database)).await?;
    Box::pin(specs_are_shared(&apis, &database)).await?;

    // A name that no index takes fails alone.
    let role = json!({"metadata": {"name": "x".repeat(4000)}});
    let answer = apis[0]
        .post("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role)
        .await?;
    ensure!(
        answer.body.to_string().contains("metadata.name"),
        "{answer:?}"
    );
    ensure!(
        !hubs[0].log()?.contains("storage failed"),
        "{}",
        hubs[0].log()?
    );
    Ok(())
}

async fn an_agent_leaves_a_hub_that_has_lost_its_database(servers: Arc<Servers>) -> Result<()> {
    let (database, dir) = (
        servers.postgres().await?,
        servers.new_dir(&unique_name("two"))?,
    );
    let (ports, data): ([u16; 2], _) = (muster_testing::free_ports(), dir.join("data"));
    let (mut hubs, mut links) = (Vec::new(), Vec::new());
    for port in ports {
        let link = Proxy::to(database.address()).await?;
        let settings = shared(&data, &database, link.address()) + "transport.driver = 'kube'";
        let settings = settings.replace("HUB", &format!("127.0.0.1:{port}"));
        hubs.push(Hub::start(dir.join(port.to_string()), &settings).await?);
        links.push(link);
    }
    let client = hubs[0].client().await?;
    muster_hub::register_cluster(&client, "edge", &std::collections::BTreeMap::new()).await?;
    Rest::new(client)
        .post(WORKS, &work(&template("first")))
        .await?
        .created()?;

    let balancer = Middlebox::balancer(&servers, &dir, &ports).await?;
    let direct = std::fs::read_to_string(hub_kubeconfig(&data))?;
    let file = dir.join("balanced.kubeconfig");
    let text = direct.replace(&format!(":{}", ports[1]), &format!(":{}", balancer.port));
    ensure!(text != direct, "the kubeconfig names another hub");
    std::fs::write(&file, text)?;
    let settings = format!(
        "transport.driver = 'kube'\nhub.api = 'kubeconfig'\nhub.kubeconfig = '{}'\n\
         agent.leader_election = false\nclusters = [{{name = 'edge', simulated = true}}]",
        file.display()
    );
    let _agent = Muster::start(&dir.join("agent"), "agent", &settings).await?;

    // Whichever hub has the agent's watch loses the database once.
    let path = format!("{WORKS}/web");
    for (lost, text) in ["second", "third"].into_iter().enumerate() {
        links[lost].cut();
        hubs[lost].is_not_ready("storage").await?;
        let other = hubs[1 - lost].rest().await?;
        other
            .merge_patch(&path, &work(&template(text)))
            .await?
            .ok()?;
        until(&other, &path, |it| it["status"].to_string().contains(text)).await?;
        links[lost].reopen();
        hubs[lost].is_ready().await?;
    }
    Ok(())
}

/// Waits until the database has so many bases.
async fn has_bases(database: &Postgres, count: &str) -> Result<()> {
    let bases = "SELECT count(*) FROM muster_objects WHERE resource = '.specs'";
    database.returns(bases, count).await
}

async fn specs_are_shared(apis: &[Rest], database: &Postgres) -> Result<()> {
    large_works::create(&apis[0]).await?;
    for (release, api) in apis.iter().enumerate() {
        large_works::change(api, release).await?;
        try_join_all(apis.iter().map(|it| large_works::are_whole(it, release))).await?;
        has_bases(database, "1").await?;
    }
    Ok(())
}

async fn types_and_namespaces_are_shared(apis: &[Rest], database: &Postgres) -> Result<()> {
    let crd = json!({"metadata": {"name": "things.example.org"}, "spec": {
        "group": "example.org", "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"},
        "versions": [{"name": "v1", "served": true, "storage": true,
            "selectableFields": [{"jsonPath": ".color"}],
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"color": {"type": "string"}}}}}]}});
    apis[0]
        .post(
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
            &crd,
        )
        .await?
        .created()?;
    apis[0]
        .post("/api/v1/namespaces", &json!({"metadata": {"name": "zoo"}}))
        .await?
        .created()?;
    let things = "/apis/example.org/v1/namespaces/zoo/things";
    let thing = json!({"apiVersion": "example.org/v1", "kind": "Thing", "metadata": {"name": "a"}, "color": "red"});
    apis[0].post(things, &thing).await?.created()?;
    let red = format!("{things}?fieldSelector=color%3Dred");
    until(&apis[1], &red, |list| list["items"][0]["color"] == "red").await?;
    apis[2].delete("/api/v1/namespaces/zoo").await?.ok()?;
    until(&apis[1], "/api/v1/namespaces/zoo", |status| {
        status["code"] == 404
    })
    .await?;
    database
        .returns(
            "SELECT count(*) FROM muster_objects WHERE namespace = 'zoo'",
            "0",
        )
        .await
}

async fn a_hub_starts_without_its_database_and_waits_for_it(servers: Arc<Servers>) -> Result<()> {
    let (mut database, dir) = (
        servers.postgres().await?,
        servers.new_dir(&unique_name("away"))?,
    );
    let settings = shared(&dir.join("data"), &database, database.address());
    database.kill().await?;
    let hub = Hub::spawn(dir, &settings).await?;
    refuses(&hub, "database muster at 127.0.0.1: error connecting").await?;
    let rest = hub.rest().await?;
    // An empty list would look like a deletion of everything.
    ensure!(rest.get(&format!("{MAPS}?resourceVersion=0")).await?.code == 503);
    rest.get("/livez").await?.ok()?;
    database.start_again().await?;
    recovers(&hub).await?;

    database.kill().await?;
    refuses(&hub, "database muster at").await?;
    ensure!(rest.get(MAPS).await?.code == 503);
    let cached = rest.get(&format!("{MAPS}?resourceVersion=0")).await?.ok()?;
    ensure!(cached["items"][0].is_object(), "{cached}");
    database.start_again().await?;
    recovers(&hub).await
}

async fn a_full_or_slow_database_is_reported_until_it_recovers(
    servers: Arc<Servers>,
) -> Result<()> {
    let (database, hub, rest) = alone(&servers, "postgres.timeout = '3s'").await?;
    let fill = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN RAISE disk_full USING MESSAGE = 'No space left on device'; END $$;
        CREATE TRIGGER is_full BEFORE INSERT ON muster_log EXECUTE FUNCTION refuse()";
    large_works::create(&rest).await?;
    database.sql(fill).await?;
    let refused = large_works::change(&rest, 1).await;
    ensure!(
        format!("{refused:?}").contains("No space left on device"),
        "{refused:?}"
    );
    refuses(&hub, "No space left on device").await?;
    rest.get(MAPS).await?.ok()?;
    database.sql("DROP TRIGGER is_full ON muster_log").await?;
    recovers(&hub).await?;
    ensure!(rest.get(&format!("{MAPS}/refused")).await?.code == 404);
    large_works::are_whole(&rest, 0).await?;
    has_bases(&database, "1").await?;

    let blocker = database.connect("muster").await?;
    blocker.batch_execute("BEGIN; LOCK muster_store").await?;
    refuses(&hub, "hub/storage").await?;
    drop(blocker);
    recovers(&hub).await?;
    database
        .returns(
            "SELECT count(*) FROM pg_stat_activity WHERE usename = 'muster'",
            "1",
        )
        .await
}

async fn an_older_schema_is_migrated_and_a_newer_one_is_left_alone(
    servers: Arc<Servers>,
) -> Result<()> {
    let (database, hub, rest) = alone(&servers, "").await?;
    let kept = rest.post(MAPS, &map("kept")).await?.created()?;
    database
        .sql("UPDATE muster_store SET schema_version = 99")
        .await?;
    refuses(&hub, "its schema has version 99, and this release needs 3").await?;

    let older =
        "UPDATE muster_store SET schema_version = 1; DROP FUNCTION muster_commit, muster_compact;
        ALTER TABLE muster_objects DROP COLUMN spec;
        REVOKE CREATE ON SCHEMA public FROM public, pg_database_owner";
    database.sql(older).await?;
    refuses(
        &hub,
        "failed to migrate its schema from version 1 to 3: permission denied",
    )
    .await?;
    database
        .sql("GRANT CREATE ON SCHEMA public TO muster")
        .await?;
    recovers(&hub).await?;
    ensure!(rest.get(&format!("{MAPS}/kept")).await?.ok()? == kept);
    database
        .returns("SELECT schema_version FROM muster_store", "3")
        .await
}

async fn tls_verifies_the_database_and_the_password_is_reread(servers: Arc<Servers>) -> Result<()> {
    let (database, dir) = (
        servers.postgres().await?,
        servers.new_dir(&unique_name("tls"))?,
    );
    let (ca_file, authority) = (dir.join("ca.crt"), Authority::generate()?);
    std::fs::write(&ca_file, Authority::generate()?.pem())?;
    let settings = shared(&dir.join("data"), &database, database.address())
        .replace("/muster'", "/muster?sslmode=verify-full'");
    let hub = Hub::spawn(
        dir,
        &format!("{settings}postgres.ca_file = '{}'", ca_file.display()),
    )
    .await?;
    hub.is_not_ready("server does not support TLS").await?;

    let (certificate, key) = authority.issue_server(vec!["127.0.0.1".to_owned()])?;
    database.write("server.crt", &certificate)?;
    database.write("server.key", &key.to_pem())?;
    for statement in [
        "ALTER USER muster PASSWORD 'next'",
        "ALTER SYSTEM SET ssl = on",
        "SELECT pg_reload_conf()",
    ] {
        database.sql(statement).await?;
    }
    hub.is_not_ready("invalid peer certificate").await?;
    std::fs::write(&ca_file, authority.pem())?;
    hub.is_not_ready("password authentication failed").await?;
    std::fs::write(database.password_file(), "next")?;
    recovers(&hub).await?;
    let encrypted = "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'muster'";
    database.returns(encrypted, "t").await
}

async fn old_versions_are_compacted(servers: Arc<Servers>) -> Result<()> {
    let (database, _hub, rest) = alone(&servers, "postgres.history = '1s'").await?;
    for name in ["kept", "gone"] {
        rest.post(MAPS, &map(name)).await?.created()?;
        for number in 0..20 {
            let patch = json!({"data": {"n": number.to_string()}});
            rest.merge_patch(&format!("{MAPS}/{name}"), &patch)
                .await?
                .ok()?;
        }
    }
    rest.delete(&format!("{MAPS}/gone")).await?.ok()?;
    let versions = "SELECT string_agg(map #>> '{metadata,name}' || (map #>> '{data,n}'), ' ')
        FROM (SELECT convert_from(object, 'UTF8')::json AS map FROM muster_log WHERE resource = 'configmaps') AS maps";
    database.returns(versions, "kept19").await
}

async fn a_hub_with_another_ca_does_not_lead(servers: Arc<Servers>) -> Result<()> {
    let (database, first, _) = alone(&servers, "").await?;
    first.process.kill().await?;
    let dir = servers.new_dir(&unique_name("stranger"))?;
    let settings = shared(&dir.join("data"), &database, database.address());
    let stranger = Hub::spawn(dir, &settings).await?;
    stranger.is_not_ready("this hub has another CA").await?;
    ensure!(!stranger.log()?.contains("waiting for the lease"));
    let record = "/api/v1/namespaces/kube-system/configmaps/muster-hub";
    stranger.rest().await?.delete(record).await?.ok()?;
    stranger
        .process
        .metric_is("muster_lease_held", "", 1.0)
        .await
}
