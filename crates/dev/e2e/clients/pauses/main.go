// A group member on franz-go, kafka-go or sarama. README.md describes the arguments and the events.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// The interval of heartbeats and of automatic commits, and the longest wait of a fetch.
	interval = 300 * time.Millisecond
	// The offset in partition 0 that the variant kafka-go-late holds.
	heldOffset = 20
)

type member struct {
	brokers            []string
	group, topic, name string
}

func (m member) print(words ...any) {
	fmt.Println(append([]any{m.name}, words...)...)
}

func (m member) read(partition int32, offset int64, value []byte) {
	m.print("read", fmt.Sprintf("%s:%d", m.topic, partition), offset, string(value))
}

func (m member) franzGo(balancer kgo.GroupBalancer) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(m.brokers...),
		kgo.ConsumerGroup(m.group),
		kgo.ConsumeTopics(m.topic),
		kgo.ClientID(m.name),
		kgo.Balancers(balancer),
		kgo.BlockRebalanceOnPoll(),
		kgo.HeartbeatInterval(interval),
		kgo.AutoCommitInterval(interval),
		kgo.FetchMaxWait(interval),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	)
	if err != nil {
		return err
	}
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { m.print("error", err) })
		fetches.EachRecord(func(record *kgo.Record) { m.read(record.Partition, record.Offset, record.Value) })
		client.AllowRebalance()
	}
}

// kafkaGo commits in the background if commitInterval is positive. Otherwise it commits each record synchronously, and
// holds one record until stdin has a line.
func (m member) kafkaGo(commitInterval time.Duration) error {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers:           m.brokers,
		GroupID:           m.group,
		Topic:             m.topic,
		Dialer:            &kafka.Dialer{ClientID: m.name, Timeout: time.Minute},
		HeartbeatInterval: interval,
		CommitInterval:    commitInterval,
		MaxWait:           interval,
		ErrorLogger:       log.Default(),
	})
	mustHold := commitInterval == 0
	for {
		record, err := reader.FetchMessage(context.Background())
		if err != nil {
			m.print("error", err)
			continue
		}
		m.read(int32(record.Partition), record.Offset, record.Value)
		isHeld := mustHold && record.Partition == 0 && record.Offset == heldOffset
		if isHeld {
			mustHold = false
			m.print("holding")
			bufio.NewScanner(os.Stdin).Scan()
		}
		if err := reader.CommitMessages(context.Background(), record); err != nil {
			m.print("error", err)
		} else if isHeld {
			m.print("committed")
		}
	}
}

func (m member) sarama() error {
	config := sarama.NewConfig()
	config.ClientID = m.name
	config.Consumer.Return.Errors = true
	config.Consumer.Group.Heartbeat.Interval = interval
	config.Consumer.Group.Session.Timeout = time.Minute
	config.Consumer.Offsets.AutoCommit.Interval = interval
	group, err := sarama.NewConsumerGroup(m.brokers, m.group, config)
	if err != nil {
		return err
	}
	go func() {
		for err := range group.Errors() {
			m.print("error", err)
		}
	}()
	for {
		if err := group.Consume(context.Background(), []string{m.topic}, m); err != nil {
			return err
		}
	}
}

func (member) Setup(sarama.ConsumerGroupSession) error { return nil }

func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		m.read(record.Partition, record.Offset, record.Value)
		session.MarkMessage(record, "")
	}
	return nil
}

func main() {
	if len(os.Args) != 6 {
		log.Fatal("expected BOOTSTRAP GROUP TOPIC NAME VARIANT")
	}
	m := member{strings.Split(os.Args[1], ","), os.Args[2], os.Args[3], os.Args[4]}
	switch variant := os.Args[5]; variant {
	case "franz-go-eager":
		log.Fatal(m.franzGo(kgo.RangeBalancer()))
	case "franz-go-cooperative":
		log.Fatal(m.franzGo(kgo.CooperativeStickyBalancer()))
	case "kafka-go":
		log.Fatal(m.kafkaGo(interval))
	case "kafka-go-late":
		log.Fatal(m.kafkaGo(0))
	case "sarama":
		log.Fatal(m.sarama())
	default:
		log.Fatalf("unknown variant %s", variant)
	}
}
