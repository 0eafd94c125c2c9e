//! Runs the scenarios in `testdata/consumer`. All requests are for the group `g`.
//!
//! Partitions are written as `t:0,t:1`, and `-` is the empty list. A step prints its committed records and then its
//! responses. `#n` is the member id of the n-th JoinGroup request.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_model::{ConfigResourceType, ProducerEpoch, ProducerId};
use ottla_protocol::api::heartbeat::HeartbeatRequest;
use ottla_protocol::api::leave_group::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::api::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::api::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::api::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use ottla_protocol::records::metadata::ConfigRecord;
use ottla_scenario::Words;

use super::*;
use crate::group::consumer::member::{CurrentAssignment, sorted};
use crate::machine::TransactionalProducer;

#[test]
fn scenarios() {
    ottla_scenario::play_folder(&Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/consumer"), || {
        let mut scenario = Scenario::new(config_with([]));
        move |command| scenario.run(command)
    });
}

struct Scenario {
    fixture: Fixture,
    /// The names of all topics so far. A second topic of the same name is printed with a `'`.
    topic_names: BTreeMap<Uuid, String>,
    /// The member ids that the coordinator has generated, by the number of the JoinGroup request.
    member_ids: BTreeMap<u8, Str>,
    joins: BTreeMap<Ticket, u8>,
    unresolved: Vec<Str>,
    prints_records: bool,
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').filter(|item| *item != "-")
}

fn name(code: i16) -> &'static str {
    ErrorCode::from_code(code).unwrap().name()
}

impl Scenario {
    fn new(config: CoordinatorConfig) -> Self {
        let (topic_names, member_ids, joins, unresolved) = Default::default();
        Self {
            fixture: Fixture::new(config),
            topic_names,
            member_ids,
            joins,
            unresolved,
            prints_records: false,
        }
    }

    fn run(&mut self, command: &str) -> String {
        let with_id = |text: String, (n, id): (&u8, &Str)| text.replace(&format!("#{n}"), id);
        let command = self.member_ids.iter().rev().fold(command.to_owned(), with_id);
        let words = &Words::new(&command);
        let (first, fixture) = (words.plain().next().unwrap_or_default(), &mut self.fixture);
        let mut logged = fixture.log.len();
        match words.verb() {
            "start" => {
                *self = Self::new(config_with(words.pairs()));
                logged = 0;
            }
            "records" => self.prints_records = first == "on",
            "topic" => {
                fixture.set_topic(first, words.number("partitions", 1) as i32);
                let mark = if self.topic_names.values().any(|name| name == first) { "'" } else { "" };
                self.topic_names
                    .entry(fixture.image.topics.id(first).unwrap())
                    .or_insert(format!("{first}{mark}"));
            }
            "delete-topic" => fixture.delete_topic(first),
            "group-config" | "topic-config" | "broker-config" => {
                let (kind, resource) = match words.verb() {
                    "group-config" => (ConfigResourceType::Group, GROUP),
                    "topic-config" => (ConfigResourceType::Topic, first.into()),
                    _ => (ConfigResourceType::Broker, Str::EMPTY),
                };
                let record = |(name, value): (&str, &str)| {
                    let (resource_name, name, value) = (resource.clone(), name.into(), Some(value.into()));
                    ConfigRecord { resource_type: kind as i8, resource_name, name, value }.into()
                };
                fixture.publish(words.pairs().map(record).collect());
            }
            "wait" => fixture.advance(first.parse().unwrap()),
            "hold" => fixture.holds_appends = true,
            "commit-append" => assert!(fixture.decide(Ok(()))),
            "commit-appends" => {
                fixture.holds_appends = false;
                fixture.take(Actions::default());
            }
            "fail-append" => assert!(fixture.decide(Err(ErrorCode::NotEnoughReplicas))),
            "reload" => fixture.reload(),
            "resolve" => fixture.resolve(std::mem::take(&mut self.unresolved)),
            _ => {
                let request = self.request(words);
                let is_join = matches!(request, Request::JoinGroup { .. });
                let ticket = self.fixture.send(words.number("v", 9) as i16, request);
                self.joins.extend(is_join.then_some((ticket, self.joins.len() as u8 + 1)));
            }
        }
        let records = self.fixture.log[logged..].iter().filter(|_| self.prints_records);
        let mut lines: Vec<String> = records.map(|record| format!("  {}\n", self.record(record))).collect();
        for (ticket, response) in std::mem::take(&mut self.fixture.replies) {
            lines.push(self.response(ticket, response) + "\n");
        }
        self.member_ids.iter().fold(lines.concat(), |text, (n, id)| text.replace(&**id, &format!("#{n}")))
    }

    fn partitions(&self, text: &str) -> Vec<Partition> {
        let parse = |item: &str| {
            let (topic, index) = item.split_once(':').unwrap();
            (*self.topic_names.iter().find(|(_, name)| *name == topic).unwrap().0, index.parse().unwrap())
        };
        sorted(list(text).map(parse).collect())
    }

    fn show(&self, partitions: impl IntoIterator<Item = Partition>) -> String {
        let items: Vec<_> =
            partitions.into_iter().map(|(id, index)| format!("{}:{index}", self.topic_names[&id])).collect();
        format!("[{}]", items.join(","))
    }

    fn request(&self, words: &Words<'_>) -> Request {
        let option = |key| words.get(key).map(Str::from);
        let (group_id, group_instance_id) = (GROUP, option("instance"));
        let member_id = Str::from(words.plain().next().unwrap_or_default());
        let epoch = words.number("epoch", -1) as i32;
        let topics: Option<Vec<Str>> = words.get("topics").map(|text| list(text).map(Str::from).collect());
        let partitions = words.get("owned").or(words.get("of")).map(|text| self.partitions(text));
        let offsets = || self.fixture.by_name(partitions.as_ref().unwrap());
        match words.verb() {
            verb @ ("join" | "heartbeat") => {
                let base = match verb {
                    "join" => join(&member_id, Vec::new()),
                    _ => heartbeat(&member_id, epoch, partitions.as_deref()),
                };
                Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest {
                    instance_id: group_instance_id,
                    rebalance_timeout_ms: words.number("rebalance", base.rebalance_timeout_ms.into()) as i32,
                    subscribed_topic_names: topics,
                    subscribed_topic_regex: words
                        .get("regex")
                        .map(|regex| list(regex).collect::<String>().into()),
                    server_assignor: option("assignor"),
                    ..base
                })
            }
            "classic-join" => {
                let mut request =
                    self.fixture.classic_join(member_id, topics.unwrap(), &partitions.unwrap_or_default());
                request.group_instance_id = group_instance_id;
                request.protocol_type = option("type").unwrap_or(request.protocol_type);
                request.protocols[0].name = option("protocol").unwrap_or("sticky".into());
                if let Some(metadata) = option("metadata") {
                    request.protocols[0].metadata = metadata.as_bytes().clone();
                }
                Request::JoinGroup { request, member_uuid: [self.joins.len() as u8 + 1; 16] }
            }
            "classic-sync" => {
                let user_data = option("user-data").map(|text| text.as_bytes().clone());
                let assignments =
                    words.get("assign").into_iter().flat_map(|text| text.split(';')).map(|item| {
                        let (member_id, partitions) = item.split_once('/').unwrap();
                        let assignment =
                            self.fixture.encode_assignment(&self.partitions(partitions), user_data.clone());
                        SyncGroupRequestAssignment { member_id: member_id.into(), assignment }
                    });
                Request::SyncGroup(SyncGroupRequest {
                    group_id,
                    generation_id: epoch,
                    member_id,
                    group_instance_id,
                    protocol_name: option("protocol"),
                    assignments: assignments.collect(),
                    ..Default::default()
                })
            }
            "classic-heartbeat" => Request::Heartbeat(HeartbeatRequest {
                group_id,
                generation_id: epoch,
                member_id,
                group_instance_id,
            }),
            "classic-leave" => {
                let members = vec![MemberIdentity { member_id, group_instance_id, reason: None }];
                Request::LeaveGroup(LeaveGroupRequest { group_id, members, ..Default::default() })
            }
            verb @ ("commit" | "txn-commit") => {
                let partition =
                    |partition_index| OffsetCommitRequestPartition { partition_index, ..Default::default() };
                let topics = offsets().map(|(name, indexes)| OffsetCommitRequestTopic {
                    topic_id: self.fixture.image.topics.id(&name).unwrap(),
                    name,
                    partitions: indexes.into_iter().map(partition).collect(),
                });
                let (generation_id_or_member_epoch, topics) = (epoch, topics.collect());
                let request = OffsetCommitRequest {
                    group_id,
                    member_id,
                    generation_id_or_member_epoch,
                    topics,
                    ..Default::default()
                };
                let producer =
                    TransactionalProducer { id: ProducerId(1), epoch: ProducerEpoch(0), verification: None };
                if verb == "commit" {
                    Request::OffsetCommit(request)
                } else {
                    Request::TxnOffsetCommit { request, producer }
                }
            }
            "fetch" => {
                let member_id = Some(member_id).filter(|id| !id.is_empty());
                let group =
                    OffsetFetchRequestGroup { group_id, member_id, member_epoch: epoch, topics: None };
                Request::OffsetFetch { group, require_stable: false }
            }
            "delete-offsets" => {
                let partition = |partition_index| OffsetDeleteRequestPartition { partition_index };
                let topics = offsets().map(|(name, indexes)| OffsetDeleteRequestTopic {
                    name,
                    partitions: indexes.into_iter().map(partition).collect(),
                });
                Request::OffsetDelete(OffsetDeleteRequest { group_id, topics: topics.collect() })
            }
            "describe" => Request::ConsumerGroupDescribe {
                group_ids: vec![group_id],
                image: self.fixture.image.clone(),
            },
            "list" => Request::ListGroups(Default::default()),
            "delete" => Request::DeleteGroups(vec![group_id]),
            other => panic!("unknown command {other}"),
        }
    }

    fn record(&self, record: &Record) -> String {
        use {GroupRecordKey as K, GroupRecordValue as V};
        let key = K::decode(record.key.clone()).unwrap();
        let value = record.value.clone().map(|value| V::decode(key.record_type(), value).unwrap().1);
        let key = match key {
            K::OffsetCommit(key) => format!("offset {}:{}", key.topic, key.partition),
            K::GroupMetadata(_) => "classic group".to_owned(),
            K::ConsumerGroupMetadata(_) => "group".to_owned(),
            K::ConsumerGroupPartitionMetadata(_) => "partition metadata".to_owned(),
            K::ConsumerGroupMemberMetadata(key) => format!("member {}", key.member_id),
            K::ConsumerGroupTargetAssignmentMetadata(_) => "target".to_owned(),
            K::ConsumerGroupTargetAssignmentMember(key) => format!("target of {}", key.member_id),
            K::ConsumerGroupCurrentMemberAssignment(key) => format!("current of {}", key.member_id),
            K::ConsumerGroupRegularExpression(key) => format!("regex {}", key.regular_expression),
            other => panic!("unexpected record {other:?}"),
        };
        let value = match value {
            None => "deleted".to_owned(),
            Some(V::GroupMetadata(value)) => {
                let assignments =
                    value.members.iter().map(|it| self.show(self.fixture.decode_assignment(&it.assignment)));
                format!("generation={} {}", value.generation, assignments.collect::<String>())
            }
            Some(V::ConsumerGroupMetadata(value)) => format!("epoch={}", value.epoch),
            Some(V::ConsumerGroupMemberMetadata(value)) => {
                let classic = if value.classic_member_metadata.is_some() { " classic" } else { "" };
                format!("{:?}{classic}", value.subscribed_topic_names)
            }
            Some(V::ConsumerGroupTargetAssignmentMetadata(value)) => {
                format!("epoch={}", value.assignment_epoch)
            }
            Some(V::ConsumerGroupTargetAssignmentMember(value)) => self.show(flatten(
                value.topic_partitions.iter().map(|topic| (topic.topic_id, &topic.partitions)),
            )),
            Some(V::ConsumerGroupCurrentMemberAssignment(value)) => {
                let current = CurrentAssignment::from_record(&value);
                let since: Vec<i32> = current.assigned.iter().map(|(_, epoch)| *epoch).collect();
                format!(
                    "epoch={} previous={} {:?} {} since={since:?} revoking={}",
                    current.epoch,
                    current.previous_epoch,
                    current.state,
                    self.show(current.assigned_partitions()),
                    self.show(current.pending_revocation.iter().map(|(partition, _)| *partition)),
                )
            }
            Some(V::ConsumerGroupRegularExpression(value)) => format!("{:?}", value.topics),
            Some(_) => "written".to_owned(),
        };
        let mark = match records::decode(&record.key, record.value.as_ref()).unwrap() {
            records::Decoded::Offset { value: Some(it), .. } if it.is_reset => " reset",
            records::Decoded::Group { is_reduced: true, .. } => " reduced",
            _ => "",
        };
        format!("{key}: {value}").trim_end().to_owned() + mark
    }

    fn response(&mut self, ticket: Ticket, response: Response) -> String {
        match response {
            Response::ConsumerGroupHeartbeat(outcome) if outcome.response.error_code != 0 => {
                let message =
                    outcome.response.error_message.map(|text| format!(": {text}")).unwrap_or_default();
                format!("{}{message}", name(outcome.response.error_code))
            }
            Response::ConsumerGroupHeartbeat(outcome) => {
                let response = &outcome.response;
                let mut text =
                    format!("{} epoch={}", response.member_id.as_ref().unwrap(), response.member_epoch);
                text.extend(assignment_of(response).map(|assignment| format!(" {}", self.show(assignment))));
                if ![0, 5_000].contains(&response.heartbeat_interval_ms) {
                    text += &format!(" interval={}", response.heartbeat_interval_ms);
                }
                if !outcome.unresolved_regexes.is_empty() {
                    text += &format!(" resolve={:?}", outcome.unresolved_regexes);
                    self.unresolved = outcome.unresolved_regexes;
                }
                text
            }
            Response::ConsumerGroupDescribe(groups) if groups[0].error_code != 0 => {
                format!(
                    "describe {}: {}",
                    name(groups[0].error_code),
                    groups[0].error_message.as_ref().unwrap()
                )
            }
            Response::ConsumerGroupDescribe(groups) => {
                let group = &groups[0];
                let members = group.members.iter().map(|member| {
                    let [owned, target] = [&member.assignment, &member.target_assignment].map(|it| {
                        self.show(flatten(it.topic_partitions.iter().map(|it| (it.topic_id, &it.partitions))))
                    });
                    let kind = ["classic", "consumer"][member.member_type as usize];
                    format!(
                        "\n  {} {kind} epoch={} {owned} target={target}",
                        member.member_id, member.member_epoch
                    )
                });
                let (state, assignor, members) =
                    (&group.group_state, &group.assignor_name, members.collect::<String>());
                format!(
                    "describe {state} epoch={} target={} {assignor}{members}",
                    group.group_epoch, group.assignment_epoch
                )
            }
            Response::JoinGroup(response) | Response::JoinMismatch(response, _) => {
                if !response.member_id.is_empty()
                    && !self.member_ids.values().any(|id| *id == response.member_id)
                {
                    self.member_ids.insert(self.joins[&ticket], response.member_id.clone());
                }
                let role = if response.members.is_empty() { "" } else { " leader" };
                match response.error_code {
                    0 => {
                        format!("classic-join {} epoch={}{role}", response.member_id, response.generation_id)
                    }
                    code => {
                        format!("classic-join {} {}", name(code), response.member_id).trim_end().to_owned()
                    }
                }
            }
            Response::SyncGroup(response) if response.error_code == 0 => {
                format!("classic-sync {}", self.show(self.fixture.decode_assignment(&response.assignment)))
            }
            Response::SyncGroup(response) => format!("classic-sync {}", name(response.error_code)),
            Response::Heartbeat(response) => format!("classic-heartbeat {}", name(response.error_code)),
            Response::LeaveGroup(response) => {
                format!(
                    "classic-leave {}",
                    name(response.members.first().map_or(response.error_code, |it| it.error_code))
                )
            }
            Response::OffsetCommit(response) => {
                format!("commit {}", name(response.topics[0].partitions[0].error_code))
            }
            Response::OffsetFetch(group) => {
                let topics: Vec<_> = group.topics.iter().map(|topic| &topic.name).collect();
                format!("fetch {} {topics:?}", name(group.error_code))
            }
            Response::OffsetDelete(response) => {
                format!("delete-offsets {}", name(response.topics[0].partitions[0].error_code))
            }
            Response::ListGroups(groups) => {
                let groups =
                    groups.iter().map(|group| format!(" {} {}", group.group_type, group.group_state));
                format!("list{}", groups.collect::<String>())
            }
            Response::DeleteGroups(results) => format!("delete {}", name(results[0].error_code)),
            other => format!("{other:?}"),
        }
    }
}
