package personal

// Loggable returns the text of a failure to process data, unless it could quote personal values. An erasure reaches the
// stored text, but not a log.
func Loggable(data []byte, text string) string {
	if IsEnvelope(data) {
		return "(not logged, because the payload has personal fields: see its dead letter or result)"
	}
	return text
}
