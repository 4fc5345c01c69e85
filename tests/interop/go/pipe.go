package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// pipe is the pipe of franz-go, for ../security. ../README.md says what a pipe does.
func pipe(args []string) error {
	options := append(login(args[1]), kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)))
	if args[0] == "produce" {
		return produceLines(must(kgo.NewClient(append(options, kgo.DefaultProduceTopic(args[2]))...)))
	}
	options = append(options, kgo.ConsumeTopics(args[2]), kgo.ConsumerGroup(args[3]))
	return consumeLines(must(kgo.NewClient(options...)), must(strconv.Atoi(args[4])))
}

func produceLines(client *kgo.Client) error {
	defer client.Close()
	answers := kgo.AbortingFirstErrPromise(client)
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		key, value, _ := strings.Cut(lines.Text(), "\t")
		client.Produce(context.Background(), kgo.KeyStringRecord(key, value), answers.Promise())
	}
	return errors.Join(lines.Err(), answers.Err())
}

func consumeLines(client *kgo.Client, count int) error {
	defer client.Close()
	for count > 0 {
		fetches := client.PollFetches(context.Background())
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, r := range fetches.Records() {
			fmt.Printf("%d\t%d\t%s\t%s\n", r.Partition, r.Offset, r.Key, r.Value)
			count--
		}
	}
	return client.CommitUncommittedOffsets(context.Background())
}

// login turns a properties file of Kafka's Java client into options.
func login(file string) []kgo.Opt {
	properties := map[string]string{}
	for line := range strings.SplitSeq(string(must(os.ReadFile(file))), "\n") {
		name, value, _ := strings.Cut(line, "=")
		properties[name] = value
	}
	jaas := func(name string) string {
		return regexp.MustCompile(name + `="([^"]*)"`).FindStringSubmatch(properties["sasl.jaas.config"])[1]
	}

	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(properties["bootstrap.servers"], ",")...), kgo.Rack(properties["client.rack"])}
	if truststore, has := properties["ssl.truststore.location"]; has {
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(truststore)))
		if keystore, has := properties["ssl.keystore.location"]; has {
			config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(keystore, keystore))}
		}
		options = append(options, kgo.DialTLSConfig(config))
	}

	switch properties["sasl.mechanism"] {
	case "SCRAM-SHA-256":
		return append(options, kgo.SASL(scram.Auth{User: jaas("username"), Pass: jaas("password")}.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		return append(options, kgo.SASL(scram.Auth{User: jaas("username"), Pass: jaas("password")}.AsSha512Mechanism()))
	case "PLAIN":
		return append(options, kgo.SASL(plain.Auth{User: jaas("username"), Pass: jaas("password")}.AsMechanism()))
	case "OAUTHBEARER":
		token := must(os.ReadFile(strings.TrimPrefix(properties["sasl.oauthbearer.token.endpoint.url"], "file:")))
		return append(options, kgo.SASL(oauth.Auth{Token: string(token)}.AsMechanism()))
	}
	return options
}

// must is for steps that fail only if the test is set up wrongly.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
