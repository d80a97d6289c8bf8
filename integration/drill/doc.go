// Package drill causes incidents in a running App, and checks that an operator sees each of them: in the first line of
// `daybook status`, in the alert rules and in App.Health. It then repairs the incident, and checks that all three
// recover without a restart. The package has only tests.
//
// It also revokes or locks a sample of the store's tables under load, and checks that status fails whenever callers keep
// failing. FULL=1 covers all tables.
//
// With -v, the test logs how long each incident took to show:
//
//	make integration ARGS="-v ./drill"
package drill
