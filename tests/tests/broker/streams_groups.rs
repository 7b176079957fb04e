//! Streams groups (KIP-1071) of Apache Kafka in a cluster that Millrace has joined.

mod long {
    use std::net::SocketAddr;
    use std::process::Command;
    use std::time::Duration;

    use millrace_protocol::messages::alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
    };
    use millrace_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
    use millrace_protocol::messages::elect_leaders::ElectLeadersRequest;
    use millrace_protocol::messages::list_groups::ListGroupsRequest;
    use millrace_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
    use millrace_tests::records::{batch, produce, read_all};
    use millrace_tests::{
        Connection, Millrace, MixedCluster, Process, local_address, metric, partition, paths, until_within,
    };

    const OFFSETS: &str = "__consumer_offsets";
    const SETTINGS: &[&str] = &[
        "offsets.topic.num.partitions=1",
        "offsets.topic.replication.factor=1",
        "group.initial.rebalance.delay.ms=0",
        "group.streams.initial.rebalance.delay.ms=0",
        // The member of a killed application stays.
        "group.streams.max.session.timeout.ms=600000",
        "group.streams.session.timeout.ms=600000",
    ];

    fn until<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
        until_within(Duration::from_secs(180), what, condition)
    }

    /// Requests that go through Kafka's broker.
    struct Admin {
        kafka: SocketAddr,
        produced: i64,
        directory: tempfile::TempDir,
    }

    impl Admin {
        fn start_application(&self, protocol: &str) -> Process {
            let mut java = Command::new("java");
            java.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"]);
            java.arg(paths::kafka_libs().unwrap().join("*"))
                .arg(paths::repository().join("tests/java/StreamsCopy.java"));
            java.args([&self.kafka.to_string(), protocol]).arg(self.directory.path());
            Process::start(java, &self.directory.path().join(format!("{}.log", fastrand::u32(..))))
        }

        /// Writes a record, and waits until the application has committed it at this coordinator.
        fn process_a_record(&mut self, coordinator: SocketAddr) {
            let mut connection = Connection::open(self.kafka);
            until("a record is written", || {
                produce(&mut connection, "in", batch(&[b"x"])).error_code.is_ok().then_some(())
            });
            self.produced += 1;
            self.wait_for_offset(coordinator);
        }

        fn wait_for_offset(&self, coordinator: SocketAddr) {
            let group = OffsetFetchRequestGroup { group_id: "copy".to_owned(), ..Default::default() };
            let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
            let mut connection = Connection::open(coordinator);
            until("the group has the offset", || {
                let topic = connection.request(&request, 8).groups.pop()?.topics.pop()?;
                (topic.partitions[0].committed_offset == self.produced).then_some(())
            });
        }

        fn reassign(&self, replicas: &[i32]) {
            let partitions =
                vec![ReassignablePartition { partition_index: 0, replicas: Some(replicas.to_vec()) }];
            let topics = vec![ReassignableTopic { name: OFFSETS.to_owned(), partitions }];
            let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
            let response = Connection::open(self.kafka).request(&request, 0);
            assert!(response.responses[0].partitions[0].error_code.is_ok(), "{response:?}");
        }

        /// Waits until exactly these replicas are assigned and in sync, and the first one leads.
        fn wait_for_replicas(&self, replicas: &[i32]) {
            let mut connection = Connection::open(self.kafka);
            until("the reassignment is complete", || {
                let found = partition(&mut connection, OFFSETS)?;
                (found.replica_nodes == replicas && found.isr_nodes.len() == replicas.len()).then_some(())
            });
            until("the first replica leads", || {
                connection.request(&ElectLeadersRequest::default(), 2);
                (partition(&mut connection, OFFSETS)?.leader_id == replicas[0]).then_some(())
            });
        }

        fn is_in_sync(&self, broker: i32) -> bool {
            partition(&mut Connection::open(self.kafka), OFFSETS).unwrap().isr_nodes.contains(&broker)
        }
    }

    /// The type and the state of the only group.
    fn listed(coordinator: SocketAddr) -> String {
        let group = until("the group is listed", || {
            Connection::open(coordinator).request(&ListGroupsRequest::default(), 5).groups.pop()
        });
        format!("{} {}", group.group_type.to_lowercase(), group.group_state)
    }

    fn wait_until_held(broker: &Millrace, http: SocketAddr) {
        until("the replica waits", || {
            (metric(http, "millrace_replicas_waiting_for_streams_groups") == Some(1.0)).then_some(())
        });
        let log = broker.process.output();
        assert!(log.contains("cannot serve a Streams group") && log.contains("copy"), "{log}");
    }

    fn start_with_metrics(cluster: &MixedCluster, id: i32) -> (Millrace, SocketAddr) {
        let (mut broker, http) = (cluster.start_millrace(id), local_address());
        broker.process.terminate();
        broker.respawn_with(&[&format!("http.listen={http}")]);
        broker.wait_ready();
        (broker, http)
    }

    #[test]
    fn kafka_keeps_its_replicas_while_a_streams_group_has_members() {
        let Some(cluster) = MixedCluster::start_4_4(local_address(), SETTINGS) else {
            return paths::missing_tool("Kafka");
        };
        let broker = cluster.start_kafka(1);
        let kafka = broker.address;
        let topic = |name: &str| CreatableTopic {
            name: name.to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let topics = vec![topic("in"), topic("out")];
        Connection::open(kafka).request(&CreateTopicsRequest { topics, ..Default::default() }, 7);
        let mut admin = Admin { kafka, produced: 0, directory: tempfile::tempdir().unwrap() };
        let mut application = admin.start_application("streams");
        admin.process_a_record(kafka);

        // Kafka leads. The group commits while the new replica waits, also after a restart of its broker.
        let (mut first, http) = start_with_metrics(&cluster, 11);
        admin.reassign(&[11]);
        wait_until_held(&first, http);
        (0..3).for_each(|_| admin.process_a_record(kafka));
        first.process.terminate();
        first.restart();
        wait_until_held(&first, http);
        (0..3).for_each(|_| admin.process_a_record(kafka));
        assert!(!admin.is_in_sync(11));

        // The empty group moves with its offsets, and its application is told why it cannot start.
        application.terminate();
        admin.wait_for_replicas(&[11]);
        admin.wait_for_offset(first.address);
        assert_eq!(listed(first.address), "streams Empty");
        assert_eq!(metric(http, "millrace_replicas_waiting_for_streams_groups"), Some(0.0));
        let mut refused = admin.start_application("streams");
        until("the application ends", || refused.exit_status());
        assert!(refused.output().contains("Set group.protocol=classic"), "{}", refused.output());

        // Back on Kafka, the group comes alive while Millrace is in sync.
        admin.reassign(&[1, 11]);
        admin.wait_for_replicas(&[1, 11]);
        let mut application = admin.start_application("streams");
        admin.process_a_record(kafka);
        assert!(admin.is_in_sync(11));
        application.kill();

        // Millrace leads.
        admin.reassign(&[11, 1]);
        admin.wait_for_replicas(&[11, 1]);
        assert_eq!(listed(first.address), "streams NotReady");
        let (second, http) = start_with_metrics(&cluster, 12);
        admin.reassign(&[11, 12]);
        wait_until_held(&second, http);
        assert!(admin.is_in_sync(1) && !admin.is_in_sync(12));

        // The classic protocol replaces the group, in a way that Kafka can load.
        let _application = admin.start_application("classic");
        admin.process_a_record(first.address);
        admin.wait_for_replicas(&[11, 12]);
        admin.reassign(&[1]);
        admin.wait_for_replicas(&[1]);
        admin.process_a_record(kafka);
        assert!(listed(kafka).starts_with("classic"));
        assert_eq!(read_all(&mut Connection::open(kafka), "out").len() as i64, admin.produced);
    }
}
