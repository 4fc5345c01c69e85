package main

import (
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

// sessionWatch is a logger that notes whether a consumer has lost a fetch session. The client opens
// a new session by itself, and only its log tells of that.
type sessionWatch struct {
	firstLoss atomic.Pointer[string]
}

// The client logs one of these for each error of a fetch session. A new version of the client may
// have other words: see the function fetch in its source.go.
var lossWords = []string{"SessionIDNotFound", "resetting session", "resetting fetch session"}

func (*sessionWatch) Level() kgo.LogLevel { return kgo.LogLevelInfo }

func (w *sessionWatch) Log(_ kgo.LogLevel, message string, _ ...any) {
	for _, words := range lossWords {
		if strings.Contains(message, words) {
			w.firstLoss.CompareAndSwap(nil, &message)
		}
	}
}

// err returns nil if no consumer has lost a fetch session.
func (w *sessionWatch) err() error {
	if message := w.firstLoss.Load(); message != nil {
		return fmt.Errorf("a consumer has lost its fetch session: %s", *message)
	}
	return nil
}
