// Prints the offset and the value of a topic's first records, with franz-go. Arguments: BOOTSTRAP TOPIC COUNT [ISOLATION RACK].
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	left, err := strconv.Atoi(os.Args[3])
	check(err)
	options := []kgo.Opt{kgo.SeedBrokers(os.Args[1]), kgo.ConsumeTopics(os.Args[2])}
	if len(os.Args) > 4 {
		options = append(options, kgo.Rack(os.Args[5]))
		if os.Args[4] == "read_committed" {
			options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		}
	}
	client, err := kgo.NewClient(options...)
	check(err)
	defer client.Close()
	for left > 0 {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		for _, record := range fetches.Records() {
			fmt.Printf("%d %s\n", record.Offset, record.Value)
			left--
		}
	}
}
