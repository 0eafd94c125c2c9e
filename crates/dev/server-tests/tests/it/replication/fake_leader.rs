//! A leader whose responses the test writes.

use super::*;

/// The test's side of a fetcher's connection.
pub struct FakeLeader(pub TcpStream);

pub enum Received {
    Fetch(FetchRequest),
    ListOffsets(i64),
}

impl FakeLeader {
    pub async fn accept(listener: &TcpListener) -> Self {
        Self(listener.accept().await.unwrap().0)
    }

    pub async fn reply<M: Message>(&mut self, header: &(ApiKey, RequestHeader), response: &M) {
        let (key, header) = header;
        let version = header.request_api_version;
        for segment in encode_response(*key, version, header.correlation_id, response).unwrap() {
            let Segment::Bytes(bytes) = segment else { panic!("unexpected file segment in a response") };
            self.0.write_all(&bytes).await.unwrap();
        }
    }

    /// Returns the next request other than ApiVersions, which it handles itself.
    pub async fn next(&mut self) -> ((ApiKey, RequestHeader), Received) {
        loop {
            let size = self.0.read_i32().await.unwrap();
            let mut frame = vec![0; size as usize];
            self.0.read_exact(&mut frame).await.unwrap();
            let mut body = Decoder::new(Bytes::from(frame));
            let header = RequestHeader::decode_frame(&mut body).unwrap();
            let version = header.1.request_api_version;
            match header.0 {
                ApiKey::ApiVersions => {
                    ApiVersionsRequest::decode(&mut body, version).unwrap();
                    let row = |key: ApiKey, max_version| ApiVersion {
                        api_key: key as i16,
                        min_version: 0,
                        max_version,
                    };
                    let response = ApiVersionsResponse {
                        api_keys: vec![
                            row(ApiKey::ApiVersions, 4),
                            row(ApiKey::Fetch, FETCH_VERSION),
                            row(ApiKey::ListOffsets, 9),
                        ],
                        ..Default::default()
                    };
                    self.reply(&header, &response).await;
                }
                ApiKey::Fetch => {
                    let request = FetchRequest::decode(&mut body, version).unwrap();
                    return (header, Received::Fetch(request));
                }
                ApiKey::ListOffsets => {
                    let request = ListOffsetsRequest::decode(&mut body, version).unwrap();
                    let partition = &request.topics[0].partitions[0];
                    return (header, Received::ListOffsets(partition.timestamp));
                }
                key => panic!("unexpected {key:?} request"),
            }
        }
    }

    /// Waits for a fetch that names the partition. Sends empty responses to fetches that name no partition.
    pub async fn fetched(&mut self, topic_id: Uuid) -> ((ApiKey, RequestHeader), FetchPartition, (i32, i32)) {
        loop {
            let (header, request) = self.next().await;
            let Received::Fetch(request) = request else { panic!("expected a Fetch request") };
            assert_eq!(request.replica_state.replica_id, 1);
            assert!(request.replica_state.replica_epoch >= 0);
            let session = (request.session_id, request.session_epoch);
            match request.topics.into_iter().flat_map(|topic| topic.partitions).next() {
                Some(partition) => return (header, partition, session),
                None => self.reply(&header, &fetch_response(topic_id, None)).await,
            }
        }
    }

    /// Waits for a fetch that names two partitions. Without a session, each fetch names all that are not delayed.
    pub async fn fetched_both(&mut self) -> (ApiKey, RequestHeader) {
        loop {
            let (header, request) = self.next().await;
            let Received::Fetch(request) = request else { panic!("expected a Fetch request") };
            if request.topics.iter().flat_map(|topic| &topic.partitions).count() == 2 {
                return header;
            }
            self.reply(&header, &FetchResponse::default()).await;
        }
    }

    /// As [`Self::fetched`], for the first fetch after the follower has stored a log start offset above 0.
    pub async fn fetched_with_log_start(
        &mut self,
        topic_id: Uuid,
    ) -> ((ApiKey, RequestHeader), FetchPartition) {
        loop {
            match self.fetched(topic_id).await {
                (header, partition, _) if partition.log_start_offset > 0 => return (header, partition),
                (header, ..) => self.reply(&header, &fetch_response(topic_id, None)).await,
            }
        }
    }
}
