package redisstream

import (
	"testing"

	"github.com/daybook-go/daybook/integration/internal/topictest"
)

func TestTopics(t *testing.T) {
	address := serve(t).Address()
	p, err := NewPublisher(address)
	if err != nil {
		t.Fatal(err)
	}
	s, err := NewDurable(address, "topics")
	if err != nil {
		t.Fatal(err)
	}
	topictest.Run(t, p, s)
}
