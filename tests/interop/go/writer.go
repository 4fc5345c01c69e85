package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const produceKey = 0

// writer is the writer of franz-go, for ../deliveries. ../README.md has the commands and the reports.
type writer struct {
	client *kgo.Client
	// How many produce requests have got no answer.
	unanswered atomic.Int64
	// The names that now belong to another topic than the client knows.
	recreated sync.Map
}

// runWriter takes the brokers' addresses, the timeout in milliseconds, and perhaps a transactional id.
func runWriter(args []string) {
	w := &writer{}
	timeout := must(time.ParseDuration(args[1] + "ms"))
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(args[0], ",")...),
		kgo.RecordDeliveryTimeout(timeout),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(250 * time.Millisecond),
		kgo.MetadataMaxAge(2 * time.Second),
		kgo.WithHooks(w),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	}
	if len(args) > 2 {
		options = append(options, kgo.TransactionalID(args[2]), kgo.TransactionTimeout(timeout))
	}
	w.client = must(kgo.NewClient(options...))
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if err := w.obey(context.Background(), strings.Fields(lines.Text())); err != nil {
			fmt.Printf("fatal %q\n", err)
			_, _ = io.Copy(io.Discard, os.Stdin)
			return
		}
	}
}

// OnBrokerE2E is a hook of the client, which calls it at the end of each request.
func (w *writer) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, request kgo.BrokerE2E) {
	if key == produceKey && request.Err() != nil {
		w.unanswered.Add(1)
	}
}

func (w *writer) obey(ctx context.Context, words []string) error {
	switch words[0] {
	case "send":
		w.send(ctx, words[1], int32(must(strconv.Atoi(words[2]))), words[3])
		return nil
	case "begin":
		return untilAnswered(w.client.BeginTransaction)
	case "commit":
		return w.commit(ctx)
	case "abort":
		return w.abort(ctx, "aborted")
	}
	panic(words[0])
}

func (w *writer) send(ctx context.Context, topic string, partition int32, value string) {
	// franz-go never follows a name to another topic, until the application makes it forget the first one.
	if _, found := w.recreated.Load(topic); found {
		_ = w.client.Flush(ctx)
		w.client.PurgeTopicsFromClient(topic)
		w.recreated.Delete(topic)
	}
	unanswered := w.unanswered.Load()
	record := &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}
	w.client.Produce(ctx, record, func(record *kgo.Record, err error) {
		if errors.Is(err, kerr.UnknownTopicID) {
			w.recreated.Store(topic, true)
		}
		switch {
		case err == nil:
			fmt.Println("delivered", value, record.Offset)
		// The client only gives up a record that it takes for not written. But it goes by the last
		// answer, and forgets an earlier attempt that got none. An abort gives up all records.
		case w.unanswered.Load() != unanswered || errors.Is(err, kgo.ErrAborting):
			fmt.Printf("doubtful %s %q\n", value, err)
		default:
			fmt.Printf("refused %s %q\n", value, err)
		}
	})
}

func (w *writer) commit(ctx context.Context) error {
	if err := w.client.Flush(ctx); err != nil {
		return err
	}
	err := w.client.EndTransaction(ctx, kgo.TryCommit)
	switch {
	case err == nil:
		fmt.Println("committed")
		return nil
	case errors.Is(err, kerr.OperationNotAttempted), errors.Is(err, kerr.TransactionAbortable), errors.Is(err, kerr.InvalidTxnState):
		return w.abort(ctx, fmt.Sprintf("aborted %q", err))
	default:
		return w.abort(ctx, fmt.Sprintf("undecided %q", err))
	}
}

func (w *writer) abort(ctx context.Context, report string) error {
	if err := w.client.AbortBufferedRecords(ctx); err != nil {
		return err
	}
	if err := untilAnswered(func() error { return w.client.EndTransaction(ctx, kgo.TryAbort) }); err != nil {
		return err
	}
	fmt.Println(report)
	return nil
}

// untilAnswered repeats a call until it succeeds, or a broker refuses it for good.
func untilAnswered(call func() error) error {
	for {
		err := call()
		if refusal, isRefusal := errors.AsType[*kerr.Error](err); err == nil || isRefusal && !refusal.Retriable {
			return err
		}
		fmt.Fprintln(os.Stderr, err)
		time.Sleep(250 * time.Millisecond)
	}
}
