package registry

import "strings"

// This file encodes and decodes the conventions of the columns version, consumer and source. Every release reads them,
// so the texts must not change. The arguments of the SQL functions are SQL expressions, never values.

// IsShadow reports whether r rebuilds a version that stays active meanwhile. A shadow is stored under the negated number
// of that version.
func (r Ref) IsShadow() bool { return r.Version < 0 }

// Number returns the version that the application declares: N for both version N and its shadow.
func (r Ref) Number() int { return max(r.Version, -r.Version) }

// Shadow returns the shadow of r's version.
func (r Ref) Shadow() Ref {
	r.Version = -r.Number()
	return r
}

// NumberSQL is the counterpart of [Ref.Number].
func NumberSQL(version string) string { return "abs(" + version + ")" }

const (
	sagaPrefix    = "saga-"
	repliesSuffix = "-replies"
)

// SagaConsumer returns the name of the consumer that delivers events to a saga.
func SagaConsumer(saga string) string { return sagaPrefix + saga }

// SagaReplies returns the name of a saga's reply topic, which is also the name of its consumer.
func SagaReplies(saga string) string { return sagaPrefix + saga + repliesSuffix }

// SagaOf is the inverse of [SagaConsumer] and [SagaReplies]. It returns "" for any other name. The result is unambiguous,
// because the name of a saga may not end in "-replies".
func SagaOf(name string) (saga string, replies bool) {
	saga, ok := strings.CutPrefix(name, sagaPrefix)
	if !ok {
		return "", false
	}
	return strings.CutSuffix(saga, repliesSuffix)
}

// SagaConsumerSQL is the counterpart of [SagaConsumer].
func SagaConsumerSQL(saga string) string { return "('" + sagaPrefix + "' || " + saga + ")" }

// SagaRepliesSQL is the counterpart of [SagaReplies].
func SagaRepliesSQL(saga string) string {
	return "('" + sagaPrefix + "' || " + saga + " || '" + repliesSuffix + "')"
}

// IsRepliesSQL is true for the name of a saga's reply topic or reply consumer.
func IsRepliesSQL(name string) string {
	return "(" + name + " LIKE '" + sagaPrefix + "%" + repliesSuffix + "')"
}

// IsSagaEventsSQL is true if the row c of consumers delivers events to a saga.
func IsSagaEventsSQL(c string) string {
	return "(" + c + ".kind = '" + string(Saga) + "' AND NOT " + IsRepliesSQL(c+".consumer") + ")"
}

// SagaOfSQL is the name of the saga of a consumer for which [IsSagaEventsSQL] is true.
func SagaOfSQL(name string) string { return "substr(" + name + ", length('" + sagaPrefix + "') + 1)" }

// AnySource is the source of a consumer whose first checkpoint is valid for the log and for every topic. Its first
// worker replaces it. The source of a consumer of the log is empty.
const AnySource = "any"

// EpochMark ends the topic in the source of an inbox. The epochs of the publishing store follow it.
const EpochMark = ", epoch "

const topicPrefix = "topic "

// TopicSource returns the source of a consumer of topic.
func TopicSource(topic string) string { return topicPrefix + topic }

// TopicOf is the inverse of [TopicSource]. For an inbox, call [WithoutEpochs] first.
func TopicOf(source string) (topic string, ok bool) {
	topic, ok = strings.CutPrefix(source, topicPrefix)
	if !ok {
		return "", false
	}
	return topic, true
}

// WithoutEpochs returns the source of an inbox without its epochs. It searches from the end, because a topic may contain
// the separator.
func WithoutEpochs(source string) string {
	if at := strings.LastIndex(source, EpochMark); at >= 0 {
		return source[:at]
	}
	return source
}

// ReadsTopicSQL is true for a source that [TopicSource] has returned.
func ReadsTopicSQL(source string) string { return "(" + source + " LIKE '" + topicPrefix + "%')" }

// TopicOfSQL is the topic of a source for which [ReadsTopicSQL] is true.
func TopicOfSQL(source string) string {
	return "substr(" + source + ", length('" + topicPrefix + "') + 1)"
}

// ReadsLogSQL is true if source is the whole log, or may still become it.
func ReadsLogSQL(source string) string { return "(" + source + " IN ('', '" + AnySource + "'))" }
