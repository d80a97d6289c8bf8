package delivery

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/outbox"
)

func TestDeduplicationKeyRepeatsOnlyAfterAnAcknowledgement(t *testing.T) {
	t.Parallel()
	keyOf, seen := outbox.NewDeduplicationKey(), map[string]bool{}
	deliver := func(what string, msg *message.Message, duplicate bool) *message.Message {
		t.Helper()
		key, err := keyOf(msg)
		if err != nil || seen[key] != duplicate {
			t.Errorf("%s: duplicate is %t, error %v", what, seen[key], err)
		}
		seen[key] = true
		return msg
	}
	enc := newEncoder(testEpoch, "daybook")
	deliver("skip marker", enc.encodeSkip(typicalEvent(), at(1)), false).Ack()
	deliver("head", enc.encodeHead("ledger", 17, at(1234), at(1)), false).Ack()
	msg := deliver("first delivery", enc.encode(typicalEvent(), at(1)), false)
	deliver("retry", msg, false).Nack()
	deliver("redelivery", msg.Copy(), false).Ack()
	deliver("duplicate", msg.Copy(), true).Nack()
	deliver("redriven duplicate", enc.encodeRedriven(typicalEvent(), at(1)), true).Ack()
	for _, header := range []string{outbox.HeaderID, outbox.HeaderTenant, outbox.HeaderSubject, "reason_poisoned", "reason_poisoned"} {
		other := msg.Copy()
		other.Metadata[header] = "other"
		deliver("another "+header, other, false).Ack()
	}
	for range 2 {
		deliver("no ID", message.NewMessage("", nil), false).Ack()
	}
}
