//! Members, status and users.

use etcd_client::{Client, ConnectOptions};

use crate::{Outcome, endpoints, put, refusal, values, variable};

#[tokio::test]
async fn each_server_knows_itself_and_the_leader() -> Outcome {
    let endpoints = endpoints();
    for endpoint in &endpoints {
        let mut client = Client::connect([endpoint], None).await?;
        let (list, status) = (client.member_list().await?, client.status().await?);
        let url = |id| &list.members().iter().find(|member| member.id() == id).unwrap().client_urls()[0];
        assert_eq!(list.members().len(), 3);
        assert_eq!(url(status.header().unwrap().member_id()), endpoint);
        assert_eq!(url(status.leader()), &endpoints[0]);
        assert!(!status.is_learner() && status.errors().is_empty());
    }
    Ok(())
}

#[tokio::test]
async fn a_user_has_the_rights_of_its_role() -> Outcome {
    let login = |password: &str| {
        Client::connect([variable("ETCD_GUARDED")], Some(ConnectOptions::new().with_user("till", password)))
    };
    let mut client = login(&variable("ETCD_PASSWORD")).await?;
    put(&mut client, "orders/rs", "tea").await?;
    assert_eq!(values(client.get("orders/rs", None).await?.kvs()), ["tea"]);
    assert_eq!(refusal(put(&mut client, "prices/tea", "0").await), "etcdserver: permission denied");
    assert_eq!(
        refusal(login("wrong").await),
        "etcdserver: authentication failed, invalid user ID or password"
    );
    Ok(())
}
