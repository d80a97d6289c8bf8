package jetstream

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

// Audit implements [broker.Auditor].
func (d *driver) Audit(ctx context.Context, topic, _ string) ([]broker.Loss, error) {
	stream, err := d.findStream(ctx, topic)
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound):
		return nil, nil
	case errors.Is(err, nats.ErrPermissionViolation):
		return []broker.Loss{{
			Cause:  fmt.Sprintf("the limits of the stream of topic %q cannot be checked", topic),
			Remedy: "allow the user to publish to $JS.API.STREAM.INFO.<stream> and $JS.API.STREAM.NAMES", Unknown: true,
		}}, nil
	case err != nil:
		return nil, err
	}
	return losses(stream.CachedInfo().Config), nil
}

// losses lists the settings under which a stream drops messages that a durable consumer has not read.
func losses(cfg jetstream.StreamConfig) (all []broker.Loss) {
	add := func(refuse bool, setting string, value any, effect, remedy string) {
		all = append(all, broker.Loss{Cause: fmt.Sprintf("stream %q has %s %v, so it %s", cfg.Name, setting, value, effect), Remedy: remedy, Refuse: refuse})
	}
	const dropsOldest = "drops its oldest messages, read or not"
	if n := cfg.MaxMsgsPerSubject; n > 0 && !cfg.DiscardNewPerSubject {
		add(n < broker.MinMessages, "MaxMsgsPerSubject", n, dropsOldest, "remove MaxMsgsPerSubject: all messages of a topic have one subject")
	}
	if n := cfg.MaxMsgs; n > 0 && cfg.Discard == jetstream.DiscardOld {
		add(n < broker.MinMessages, "MaxMsgs", n, dropsOldest, "remove MaxMsgs or set Discard to new")
	}
	if cfg.MaxBytes > 0 && cfg.Discard == jetstream.DiscardOld {
		add(false, "MaxBytes", cfg.MaxBytes, dropsOldest, "remove MaxBytes or set Discard to new")
	}
	if cfg.MaxAge > 0 && cfg.MaxAge < broker.MinAge {
		add(false, "MaxAge", cfg.MaxAge, "drops messages during a longer outage", fmt.Sprintf("raise MaxAge to at least %v", broker.MinAge))
	}
	if cfg.Retention != jetstream.LimitsPolicy {
		add(false, "Retention", cfg.Retention, "keeps no messages for a new consumer", "use the retention policy limits")
	}
	if cfg.Storage == jetstream.MemoryStorage {
		add(false, "Storage", cfg.Storage, "loses its messages when the servers restart", "use file storage")
	}
	return all
}

// unsuitableSetting names a setting of an existing consumer that would lose messages or prevent reading. It returns "" if there is
// none.
func unsuitableSetting(cfg jetstream.ConsumerConfig, filter, subject string) string {
	switch {
	case cfg.MaxDeliver > 0:
		return fmt.Sprint("MaxDeliver ", cfg.MaxDeliver)
	case cfg.AckPolicy != jetstream.AckExplicitPolicy:
		return fmt.Sprint("AckPolicy ", cfg.AckPolicy)
	case cfg.DeliverPolicy != jetstream.DeliverAllPolicy:
		return fmt.Sprint("DeliverPolicy ", cfg.DeliverPolicy)
	case cfg.HeadersOnly:
		return "HeadersOnly"
	case cfg.InactiveThreshold > 0:
		return fmt.Sprint("InactiveThreshold ", cfg.InactiveThreshold)
	case cfg.AckWait < 4*tick:
		return fmt.Sprint("AckWait ", cfg.AckWait)
	case cfg.FilterSubject != filter && cfg.FilterSubject != subject, len(cfg.FilterSubjects) > 0:
		return "another subject filter"
	case cfg.MaxRequestBatch > 0, cfg.MaxRequestExpires > 0, len(cfg.PriorityGroups) > 0:
		return "limits on pull requests"
	}
	return ""
}
