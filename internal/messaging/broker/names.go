package broker

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	unsafeChars = regexp.MustCompile(`[^A-Za-z0-9]+`)
	derivedName = regexp.MustCompile(`^[A-Za-z0-9_]{1,20}--[0-9a-f]{20}$`)
)

// Name returns name if the broker can use it, and a derived name otherwise. A name that looks like a derived one is
// replaced too, because it could collide with the derived name of another topic.
func Name(name string, usable bool) string {
	if name == "" || usable && !derivedName.MatchString(name) {
		return name
	}
	return DeriveName(name)
}

// DeriveName returns a readable prefix of name, two dashes, and 80 bits of its SHA-256. The result has at most 42 bytes and is
// valid on every supported broker. Brokers store data under it, so the rule must never change.
func DeriveName(name string) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%.20s--%x", unsafeChars.ReplaceAllString(name, "_"), sum[:10])
}

// NATSName returns the name of a topic's stream, or of a durable consumer.
func NATSName(name string) string {
	return Name(name, !strings.ContainsAny(name, " .*>/\\\ufffd"))
}

// NATSSubject returns the subject of a topic: the topic itself, unless it is invalid, has wildcards or is reserved by
// NATS.
func NATSSubject(topic string) string {
	tokens := strings.Split(topic, ".")
	reserved := len(tokens) > 1 && slices.Contains([]string{"$JS", "$JSC", "$NRG", "$SYS", "_INBOX"}, tokens[0])
	invalid := slices.ContainsFunc(tokens, func(token string) bool {
		return token == "" || token == "*" || token == ">" || strings.ContainsAny(token, " \ufffd")
	})
	return Name(topic, !reserved && !invalid)
}

// AMQPExchange returns the exchange of a topic. It avoids the prefix that RabbitMQ reserves, except for the predeclared
// fanout exchange.
func AMQPExchange(topic string) string {
	return Name(topic, !strings.HasPrefix(topic, "amq.") || topic == "amq.fanout")
}

// AMQPQueue returns the name of a subscriber's queue.
func AMQPQueue(topic, subscriber string) string {
	if name := topic + "." + subscriber; len(name) <= MaxAMQPName && !strings.HasPrefix(name, "amq.") {
		return name
	}
	return DeriveName(topic + "\x00" + subscriber)
}

// MaxAMQPName is the length of an AMQP short string. The client truncates longer names without an error.
const MaxAMQPName = 255
