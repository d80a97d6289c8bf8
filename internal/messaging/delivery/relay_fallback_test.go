package delivery

import (
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestLastingFallbackToSingleMessagesIsLogged(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ refusedBatches, warnings, recoveries int }{{1, 0, 0}, {20, 1, 1}, {1000, 1, 0}} {
		refused := 0
		s := interleavedQueue(func(topic string, messages []*message.Message) error {
			if topic == "b" && len(messages) > 1 && refused < c.refusedBatches {
				refused++
				return errors.New("no batches today")
			}
			return nil
		})
		var log livetest.LogBuffer
		s.fallbacks = &fallbackLog{log: log.Logger(), inARow: map[string]int{}}
		if messages, _, err := s.publishRound(t.Context()); err != nil || messages != 400 {
			t.Fatalf("published %d messages (error %v), want 400", messages, err)
		}
		warnings := strings.Count(log.String(), `its batches fail" topic=b reason="no batches today"`)
		if recoveries := strings.Count(log.String(), "batches again"); warnings != c.warnings || recoveries != c.recoveries {
			t.Errorf("%+v: got the log %q", c, &log)
		}
	}
}
