package privacy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tink-crypto/tink-go/v2/aead"
	"github.com/tink-crypto/tink-go/v2/insecurecleartextkeyset"
	"github.com/tink-crypto/tink-go/v2/keyset"
	"github.com/tink-crypto/tink-go/v2/tink"

	"github.com/daybook-go/daybook/internal/base/input"
)

// KMS is a key management service, which holds the wrapping key outside the database. It has the methods of
// tink.AEADWithContext, and must be safe for concurrent use. A process calls it when it opens the keys and during a
// rotation, never per subject.
type KMS interface {
	EncryptWithContext(ctx context.Context, plaintext, associatedData []byte) ([]byte, error)
	DecryptWithContext(ctx context.Context, ciphertext, associatedData []byte) ([]byte, error)
}

// LocalKeyset is a [KMS] backed by a file. Its value is the path of a cleartext Tink keyset in JSON, which
// [AddLocalKey] creates. The file is read on every use, so adding a key needs no restart. If the file is lost, so are
// all personal values.
type LocalKeyset string

// EncryptWithContext encrypts with the primary key.
func (l LocalKeyset) EncryptWithContext(_ context.Context, plaintext, associatedData []byte) ([]byte, error) {
	_, cipher, err := l.read()
	if err != nil {
		return nil, err
	}
	return cipher.Encrypt(plaintext, associatedData)
}

// DecryptWithContext decrypts with any key of the keyset.
func (l LocalKeyset) DecryptWithContext(_ context.Context, ciphertext, associatedData []byte) ([]byte, error) {
	_, cipher, err := l.read()
	if err != nil {
		return nil, err
	}
	return cipher.Decrypt(ciphertext, associatedData)
}

func (l LocalKeyset) read() (*keyset.Handle, tink.AEAD, error) {
	if bytes.Contains([]byte(l), []byte("keyData")) {
		return nil, nil, errors.New("the keyset's path is the text of a keyset: write it to a file and give that file's path")
	}
	data, err := os.ReadFile(string(l))
	if err != nil {
		return nil, nil, fmt.Errorf("read keyset: %w", err)
	}
	data, err = input.Decode(data)
	if err != nil {
		return nil, nil, fmt.Errorf("read keyset %q: %w", string(l), err)
	}
	handle, err := insecurecleartextkeyset.Read(keyset.NewJSONReader(bytes.NewReader(data)))
	if err == nil {
		if cipher, err := aead.New(handle); err == nil {
			return handle, cipher, nil
		}
	}
	// The parser's error could quote key material.
	return nil, nil, fmt.Errorf("file %q is not a cleartext Tink AEAD keyset in JSON: restore it from a backup, or correct the path", string(l))
}

// AddLocalKey adds a new primary key to the [LocalKeyset] at path. If there is no file, it creates one that only its
// owner can read. Give the file to every process before calling [Keys.Rotate].
func AddLocalKey(path string) error {
	if err := addLocalKey(path); err != nil {
		return fmt.Errorf("privacy: add key: %w", err)
	}
	return nil
}

func addLocalKey(path string) (err error) {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	// The exclusive temporary file keeps concurrent calls from overwriting each other's key.
	next, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%w: remove it unless another process is adding a key", err)
	} else if err != nil {
		return err
	}
	if err = errors.Join(writeNextKeyset(next, path), next.Sync(), next.Close()); err == nil {
		err = os.Rename(next.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(next.Name()))
	}
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		defer dir.Close()
		_ = dir.Sync() // not every system can sync a directory
	}
	return nil
}

func writeNextKeyset(next *os.File, path string) error {
	handle, _, err := LocalKeyset(path).read()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if info, err := os.Stat(path); err == nil {
		if err := next.Chmod(info.Mode().Perm()); err != nil {
			return err
		}
	}
	if handle, err = withNewPrimary(handle); err != nil {
		return err
	}
	return insecurecleartextkeyset.Write(handle, keyset.NewJSONWriter(next))
}

// withNewPrimary returns the keys of handle, which may be nil, and a new primary key.
func withNewPrimary(handle *keyset.Handle) (*keyset.Handle, error) {
	if handle == nil {
		return keyset.NewHandle(aead.AES256GCMKeyTemplate())
	}
	manager := keyset.NewManagerFromHandle(handle)
	id, err := manager.Add(aead.AES256GCMKeyTemplate())
	if err != nil {
		return nil, err
	}
	if err := manager.SetPrimary(id); err != nil {
		return nil, err
	}
	return manager.Handle()
}
