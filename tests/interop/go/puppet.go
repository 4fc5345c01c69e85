package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// puppet is the puppet of franz-go, for ../transactions. ../README.md has the commands.
type puppet struct {
	bootstrap kgo.Opt
	producers map[string]*kgo.Client
	session   *kgo.GroupTransactSession
}

func runPuppet(bootstrap string) {
	p := puppet{kgo.SeedBrokers(strings.Split(bootstrap, ",")...), map[string]*kgo.Client{}, nil}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		if answer, err := p.obey(context.Background(), strings.Fields(lines.Text())); err != nil {
			fmt.Printf("error %q\n", err)
		} else {
			fmt.Println("ok", strings.Join(answer, " "))
		}
	}
}

func (p *puppet) obey(ctx context.Context, words []string) ([]string, error) {
	producer := p.producers[words[1]]
	isMember := p.session != nil && p.session.Client() == producer
	switch words[0] {
	case "open", "join":
		return nil, p.open(ctx, words)
	case "begin":
		if isMember {
			return nil, p.session.Begin()
		}
		return nil, producer.BeginTransaction()
	case "send":
		partition := int32(must(strconv.Atoi(words[3])))
		record := &kgo.Record{Topic: words[2], Partition: partition, Value: []byte(words[4])}
		err := producer.ProduceSync(ctx, record).FirstErr()
		return []string{fmt.Sprint(record.Offset)}, err
	case "offsets":
		// A session sends them when it commits.
		return nil, nil
	case "commit", "abort":
		commit := kgo.TransactionEndTry(words[0] == "commit")
		if !isMember {
			return nil, producer.EndTransaction(ctx, commit)
		}
		committed, err := p.session.End(ctx, commit)
		if err == nil && committed != bool(commit) {
			err = errors.New("the session has aborted")
		}
		return nil, err
	case "poll":
		ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		defer cancel()
		return show(p.session.PollRecords(ctx, 5))
	case "read":
		return p.read(ctx, words[1], words[2], int64(must(strconv.Atoi(words[3]))))
	}
	panic(words[0])
}

func (p *puppet) open(ctx context.Context, words []string) error {
	options := []kgo.Opt{
		p.bootstrap,
		kgo.TransactionalID(words[2]),
		kgo.TransactionTimeout(must(time.ParseDuration(words[3] + "ms"))),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(250 * time.Millisecond),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	}
	if words[0] == "open" {
		p.producers[words[1]] = must(kgo.NewClient(options...))
	} else {
		options = append(options, kgo.ConsumerGroup(words[4]), kgo.ConsumeTopics(words[6]),
			kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.SessionTimeout(3*time.Second), kgo.HeartbeatInterval(300*time.Millisecond))
		if words[5] == "consumer" {
			options = append(options, kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer()))
		}
		p.session = must(kgo.NewGroupTransactSession(options...))
		p.producers[words[1]] = p.session.Client()
	}
	_, _, err := p.producers[words[1]].ProducerID(ctx)
	return err
}

func (p *puppet) read(ctx context.Context, topic, isolation string, from int64) ([]string, error) {
	level := kgo.ReadUncommitted()
	if isolation == "read_committed" {
		level = kgo.ReadCommitted()
	}
	start := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(from)}}
	client := must(kgo.NewClient(
		p.bootstrap, kgo.FetchIsolationLevel(level), kgo.ConsumePartitions(start)))
	defer client.Close()
	var all []string
	for len(all) == 0 || !strings.HasSuffix(all[len(all)-1], ":end") {
		shown, err := show(client.PollFetches(ctx))
		if err != nil {
			return nil, err
		}
		all = append(all, shown...)
	}
	return all, nil
}

func show(fetches kgo.Fetches) (shown []string, err error) {
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	for _, r := range fetches.Records() {
		shown = append(shown, fmt.Sprintf("%d:%d:%s", r.Partition, r.Offset, r.Value))
	}
	return shown, nil
}
