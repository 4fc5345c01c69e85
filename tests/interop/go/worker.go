package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// runWorker is the worker for ../queues. ../README.md says what a worker does.
func runWorker(bootstrap, group, topic string) error {
	seeds := kgo.SeedBrokers(strings.Split(bootstrap, ",")...)
	client, err := kgo.NewClient(seeds, kgo.ShareGroup(group), kgo.ConsumeTopics(topic))
	if err != nil {
		return err
	}
	for {
		fetches := client.PollFetches(context.Background())
		// Errors are expected while a broker is dead. The client recovers by itself.
		fetches.EachError(func(topic string, partition int32, err error) {
			fmt.Fprintln(os.Stderr, topic, partition, err)
		})
		for _, r := range fetches.Records() {
			var number, failures int32
			if _, err := fmt.Sscan(string(r.Value), &number, &failures); err != nil {
				return err
			}
			fmt.Println("got", number, r.DeliveryCount())
			switch {
			case failures < 0:
				r.Ack(kgo.AckReject)
			case r.DeliveryCount() <= failures:
				r.Ack(kgo.AckRelease)
			default:
				r.Ack(kgo.AckAccept)
			}
		}
	}
}
