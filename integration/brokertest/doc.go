// Package brokertest is a crash test for message brokers. It repeatedly kills the relays, the consumer and the broker
// while events are appended, and then checks that the read models are exact.
//
//	var clients = brokertest.Clients{Publisher: …, Subscriber: …, Witness: …, Serve: …}
//
//	func TestMain(m *testing.M) { brokertest.Main(m, clients) }
//
//	func TestTorture(t *testing.T) { brokertest.Torture(t, clients, brokertest.Serve(t, ready)) }
//
// The relays, the consumer and a broker that is written in Go each run in a child process, which is the test binary
// started again. The test kills them with SIGKILL. A child also exits when the test's process ends for any reason.
//
// # Checks
//
//   - Two read models have applied every event exactly once. One can catch up from the log, and the other uses only the
//     outbox.
//   - Each stream was applied in order.
//   - A plain subscriber has received every message, so the broker lost nothing that it confirmed. The read models do
//     not depend on this.
//   - After the broker's last restart, the consumer receives messages from the broker again, and not only from the
//     store.
//
// The test also logs the latency from append to apply, and how many messages the broker duplicated or reordered.
//
// # Limits
//
// The package needs a Unix-like system. Killing a process does not simulate a power loss: the kernel still writes the
// data that it had accepted from the broker.
//
// # Failures
//
// Failures are reported through the test's Errorf or Fatalf. Each child process writes its output to a file in the
// test's temporary directory. If the test fails, the end of each file is logged.
package brokertest
