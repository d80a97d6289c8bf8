// Package adaptertest checks the contract of outbox.Broker against a running broker.
package adaptertest

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// Open constructs a broker.
type Open func(url string) (outbox.Broker, error)

// With binds a broker package's New to a configuration.
func With[C any](construct func(string, C) (outbox.Broker, error), cfg C) Open {
	return func(url string) (outbox.Broker, error) { return construct(url, cfg) }
}

// Broker returns a broker that is closed with the test.
func (open Open) Broker(t *testing.T, url string) outbox.Broker {
	t.Helper()
	b, err := open(url)
	check(t, err)
	t.Cleanup(func() { check(t, b.Close()) })
	return b
}

// Clients returns the clients for brokertest.Torture.
func (open Open) Clients(classify eventstore.Classifier, serve func(address, dir string) error) brokertest.Clients {
	return brokertest.Clients{
		Publisher:  func(url string) (message.Publisher, error) { return open(url) },
		Subscriber: func(url, _ string) (message.Subscriber, error) { return open(url) },
		Witness: func(url string) (message.Subscriber, error) {
			b, err := open(url)
			if err != nil {
				return nil, err
			}
			return witness{b.Durable("witness"), b}, nil
		},
		Classify: classify, Serve: serve,
	}
}

// witness is a durable subscriber whose Close closes its broker.
type witness struct {
	message.Subscriber
	broker outbox.Broker
}

func (w witness) Close() error { return w.broker.Close() }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Send publishes a new message.
func Send(t *testing.T, p message.Publisher, topic string) *message.Message {
	t.Helper()
	msg := brokertest.Message(10)
	brokertest.Taken(t, p, topic, msg)
	return msg
}

// SendN publishes n new messages.
func SendN(t *testing.T, b outbox.Broker, topic string, n int) (sent []*message.Message) {
	t.Helper()
	for range n {
		sent = append(sent, Send(t, b, topic))
	}
	return sent
}

// Subscribe subscribes until the test ends.
func Subscribe(t *testing.T, s message.Subscriber, topic string) <-chan *message.Message {
	t.Helper()
	messages, err := s.Subscribe(t.Context(), topic)
	check(t, err)
	return messages
}

// Expect returns the next message, which must equal want.
func Expect(t *testing.T, messages <-chan *message.Message, want *message.Message) (got *message.Message) {
	t.Helper()
	select {
	case got = <-messages:
	case <-time.After(livetest.Timeout):
	}
	if got == nil || !got.Equals(want) {
		t.Fatalf("received %+v, want %+v", got, want)
	}
	return got
}

// RoundTrip checks that a message reaches a subscriber.
func RoundTrip(t *testing.T, b outbox.Broker, topic string) {
	t.Helper()
	Expect(t, Subscribe(t, b, topic), Send(t, b, topic)).Ack()
}

// TLS returns matching configurations for a server on 127.0.0.1 and its clients.
func TLS() (server, client *tls.Config) {
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	roots := x509.NewCertPool()
	roots.AddCert(s.Certificate())
	return &tls.Config{Certificates: s.TLS.Certificates}, &tls.Config{RootCAs: roots}
}

// TLSFiles is TLS for a server in another process.
func TLSFiles(t *testing.T) (certFile, keyFile string, client *tls.Config) {
	server, client := TLS()
	key, err := x509.MarshalPKCS8PrivateKey(server.Certificates[0].PrivateKey)
	check(t, err)
	write := func(kind string, der []byte) string {
		path := filepath.Join(t.TempDir(), "tls.pem")
		check(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}
	return write("CERTIFICATE", server.Certificates[0].Certificate[0]), write("PRIVATE KEY", key), client
}
