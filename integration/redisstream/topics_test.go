package redisstream

import (
	"testing"

	"github.com/daybook-go/daybook/integration/internal/topictest"
)

func TestTopics(t *testing.T) {
	b := defaults.Broker(t, serve(t).Address())
	topictest.Run(t, b, b.Durable("topics"))
}
