package jetstream

import (
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/broker"
)

// assetName is the name of a topic's stream, or of a durable consumer.
func assetName(name string) string {
	return broker.Name(name, !strings.ContainsAny(name, " .*>/\\\ufffd"))
}

// subject is the topic itself if that is a literal subject outside the namespaces of NATS.
func subject(topic string) string {
	tokens := strings.Split(topic, ".")
	reserved := len(tokens) > 1 && slices.Contains([]string{"$JS", "$JSC", "$NRG", "$SYS", "_INBOX"}, tokens[0])
	invalid := slices.ContainsFunc(tokens, func(token string) bool {
		return token == "" || token == "*" || token == ">" || strings.ContainsAny(token, " \ufffd")
	})
	return broker.Name(topic, !reserved && !invalid)
}
