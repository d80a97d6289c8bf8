package gochannel

import (
	"testing"

	"github.com/daybook-go/daybook/integration/internal/topictest"
)

func TestTopics(t *testing.T) {
	channel := Open()
	topictest.Run(t, channel, channel)
}
