// Package sagamanager installs and runs the sagas that package saga declares. That package lists the guarantees.
package sagamanager
