package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// runSteady is the application for ../undelete. ../README.md says what it does.
//
// franz-go never follows a name to another topic. It reports UNKNOWN_TOPIC_ID until the application
// makes it forget the topic, and drops the records that wait meanwhile.
func runSteady(bootstrap, group, topic string) {
	seeds := kgo.SeedBrokers(strings.Split(bootstrap, ",")...)
	logger := kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil))
	go consumeSteadily(must(kgo.NewClient(seeds, logger, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic))), topic)
	producer := must(kgo.NewClient(seeds, logger, kgo.DefaultProduceTopic(topic), kgo.AllowAutoTopicCreation()))
	var isOtherTopic atomic.Bool
	for count := 0; ; count++ {
		if isOtherTopic.Load() {
			// The answers for all earlier records must be in, so that none of them asks for a purge again.
			_ = producer.Flush(context.Background())
			producer.PurgeTopicsFromClient(topic)
			isOtherTopic.Store(false)
		}
		number := strconv.Itoa(count)
		producer.Produce(context.Background(), kgo.KeyStringRecord(number, number), func(_ *kgo.Record, err error) {
			switch {
			case err == nil:
				fmt.Println("acked", number)
			case errors.Is(err, kerr.UnknownTopicID):
				fmt.Println("dropped", number)
				isOtherTopic.Store(true)
			default:
				fmt.Println("failed", number, err)
			}
		})
		time.Sleep(5 * time.Millisecond)
	}
}

func consumeSteadily(consumer *kgo.Client, topic string) {
	for {
		fetches, isOtherTopic := consumer.PollFetches(context.Background()), false
		fetches.EachRecord(func(r *kgo.Record) { fmt.Println("got", string(r.Value)) })
		fetches.EachError(func(_ string, _ int32, err error) {
			fmt.Println("error", err)
			isOtherTopic = isOtherTopic || errors.Is(err, kerr.UnknownTopicID)
		})
		if isOtherTopic {
			consumer.PurgeTopicsFromClient(topic)
			consumer.AddConsumeTopics(topic)
		}
	}
}
