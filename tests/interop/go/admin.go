package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// runAdmin is the admin program for ../moves. ../README.md has its commands.
func runAdmin(bootstrap, command, topic string, arguments []string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap))
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	switch command {
	case "reassign":
		return reassign(ctx, admin, topic, arguments[0])
	case "list":
		return listReassignments(ctx, admin, topic)
	}
	return fmt.Errorf("there is no command %q", command)
}

func reassign(ctx context.Context, admin *kadm.Client, topic, list string) error {
	var brokers []int32
	if err := json.Unmarshal([]byte(list), &brokers); err != nil {
		return err
	}
	answers, err := admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{topic: {0: brokers}})
	if err != nil {
		return err
	}
	return answers.Error()
}

func listReassignments(ctx context.Context, admin *kadm.Client, topic string) error {
	answers, err := admin.ListPartitionReassignments(ctx, kadm.TopicsSet{topic: {0: {}}})
	if err != nil {
		return err
	}
	moves := [][3][]int32{}
	for _, move := range answers.Sorted() {
		moves = append(moves, [3][]int32{move.Replicas, move.AddingReplicas, move.RemovingReplicas})
	}
	return json.NewEncoder(os.Stdout).Encode(moves)
}
