// A group member on franz-go. ../../groups/README.md describes the arguments and the events.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type member struct {
	name string
	// The callbacks run on other goroutines.
	lock sync.Mutex
	// The last record of each partition that was read and is not committed yet.
	pending map[string]*kgo.Record
}

func format(topic string, partition int32) string {
	return fmt.Sprintf("%s:%d", topic, partition)
}

func (m *member) print(words ...any) {
	fmt.Println(append([]any{m.name}, words...)...)
}

func (m *member) callback(event string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		m.lock.Lock()
		defer m.lock.Unlock()
		words := []any{event}
		for topic, partitions := range topics {
			for _, partition := range partitions {
				words = append(words, format(topic, partition))
				delete(m.pending, format(topic, partition))
			}
		}
		m.print(words...)
	}
}

func (m *member) pollAndCommit(client *kgo.Client) {
	defer client.AllowRebalance()
	timeout, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	fetches := client.PollFetches(timeout)
	fetches.EachError(func(_ string, _ int32, err error) {
		if !errors.Is(err, context.DeadlineExceeded) {
			m.print("error", err)
		}
	})

	m.lock.Lock()
	defer m.lock.Unlock()
	fetches.EachRecord(func(record *kgo.Record) {
		partition := format(record.Topic, record.Partition)
		m.print("read", partition, record.Offset, string(record.Value))
		m.pending[partition] = record
	})
	if len(m.pending) == 0 {
		return
	}
	if err := client.CommitRecords(context.Background(), slices.Collect(maps.Values(m.pending))...); err != nil {
		m.print("error", err)
		return
	}
	for partition, record := range m.pending {
		m.print("committed", partition, record.Offset+1)
	}
	clear(m.pending)
}

// followCoordinator sends a commit without offsets every second. franz-go 1.22 keeps sending ConsumerGroupHeartbeat to
// a coordinator that refuses connections, until another request looks for the new one. A member without partitions
// would send no such request.
func followCoordinator(ctx context.Context, client *kgo.Client, group string) {
	for range time.Tick(time.Second) {
		request := kmsg.NewPtrOffsetCommitRequest()
		request.Group = group
		_, _ = request.RequestWith(ctx, client)
	}
}

func main() {
	if len(os.Args) != 6 {
		log.Fatal("expected BOOTSTRAP GROUP TOPIC NAME PROTOCOL")
	}
	m := &member{name: os.Args[4], pending: map[string]*kgo.Record{}}
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumerGroup(os.Args[2]),
		kgo.ConsumeTopics(os.Args[3]),
		kgo.ClientID(m.name),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		// A new partition is fetched only after the fetch in flight has returned.
		kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.OnPartitionsAssigned(m.callback("assigned")),
		kgo.OnPartitionsRevoked(m.callback("revoked")),
		kgo.OnPartitionsLost(m.callback("lost")),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	}
	if os.Args[5] == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	} else {
		options = append(options, kgo.HeartbeatInterval(300*time.Millisecond))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	input, end := context.WithCancel(context.Background())
	go func() {
		defer end()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	if os.Args[5] == "consumer" {
		go followCoordinator(input, client, os.Args[2])
	}
	for input.Err() == nil {
		m.pollAndCommit(client)
	}
}
