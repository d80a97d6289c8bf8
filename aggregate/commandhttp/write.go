package commandhttp

import (
	"encoding/json"
	"net/http"
	"strconv"
	"time"
)

// WriteJSON writes body as a JSON response, for use in Plain.Serve. If encoding fails, it writes nothing and returns
// the error.
func WriteJSON(w http.ResponseWriter, status int, body any) error {
	text, err := encode(body)
	if err != nil {
		return err
	}
	writeBody(w, status, text)
	return nil
}

func encode(body any) ([]byte, error) {
	text, err := json.Marshal(body)
	return append(text, '\n'), err
}

// writeBody writes a response with a JSON body, or without a body if text is empty.
func writeBody(w http.ResponseWriter, status int, text []byte) {
	if len(text) == 0 {
		w.WriteHeader(status)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(text) // an error means that the client disconnected
}

// setRetryAfter sets the Retry-After header to d, rounded up to whole seconds. It does nothing if d is not positive.
func setRetryAfter(h http.Header, d time.Duration) {
	if d > 0 {
		h.Set("Retry-After", strconv.FormatInt(int64((d+time.Second-1)/time.Second), 10))
	}
}
