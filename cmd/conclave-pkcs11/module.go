//go:build linux && (amd64 || arm64)

package main

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"runtime"
	"slices"
	"unsafe"

	"github.com/ebitengine/purego"
)

// The positions of functions in CK_FUNCTION_LIST, after its version. All constants and layouts are
// those of PKCS#11 2.40 with a 64-bit CK_ULONG.
const (
	cInitialize       = 1
	cFinalize         = 2
	cGetSlotList      = 5
	cGetTokenInfo     = 7
	cOpenSession      = 13
	cLogin            = 19
	cFindObjectsInit  = 27
	cFindObjects      = 28
	cFindObjectsFinal = 29
	cEncryptInit      = 30
	cEncrypt          = 31
	cDecryptInit      = 34
	cDecrypt          = 35
)

const (
	ckaClass, ckaLabel, ckaKeyType = 0x0, 0x3, 0x100
	ckoSecretKey, ckkAES           = 0x4, 0x1f
	ckmAESGCM                      = 0x1087
	ckfSerialSession, ckuUser      = 0x4, 0x1

	ckfUserPINFinalTry, ckfUserPINLocked = 0x20000, 0x40000

	ckrGeneralError, ckrFunctionFailed                = 0x5, 0x6
	ckrEncryptedDataInvalid, ckrEncryptedDataLenRange = 0x40, 0x41
	ckrAEADDecryptFailed                              = 0x42
	ckrMechanismParamInvalid                          = 0x71
	ckrPINIncorrect, ckrPINLenRange, ckrPINLocked     = 0xa0, 0xa2, 0xa4
	ckrUserAlreadyLoggedIn                            = 0x100
)

const ivSize, tagSize = 12, 16

// attribute is CK_ATTRIBUTE and CK_MECHANISM.
type attribute struct {
	kind  uintptr
	value unsafe.Pointer
	size  uintptr
}

// gcmParams is CK_GCM_PARAMS.
type gcmParams struct {
	iv             unsafe.Pointer
	ivSize, ivBits uintptr
	_              unsafe.Pointer // pAAD
	_, tagBits     uintptr
}

// tokenInfo is CK_TOKEN_INFO.
type tokenInfo struct {
	label [32]byte
	_     [64]byte
	flags uintptr
	_     [104]byte
}

// module is a loaded library with at most one session.
type module struct {
	functions *[cDecrypt + 1]uintptr
	session   uintptr
	pins      runtime.Pinner
}

// pinned keeps a value in place for as long as the library can use it.
func pinned[T any](m *module, value *T) unsafe.Pointer {
	m.pins.Pin(value)
	return unsafe.Pointer(value)
}

func address[T any](m *module, value *T) uintptr { return uintptr(pinned(m, value)) }

func (m *module) call(function int, args ...uintptr) (result uintptr) {
	result, _, _ = purego.SyscallN(m.functions[function], args...)
	return result
}

func failed(function string, result uintptr) error {
	return fmt.Errorf("%s returned the PKCS#11 error %#x", function, result)
}

func load(path string) (*module, error) {
	library, err := purego.Dlopen(path, purego.RTLD_NOW)
	if err != nil {
		return nil, fmt.Errorf("cannot load the library: %w", err)
	}
	list, err := purego.Dlsym(library, "C_GetFunctionList")
	if err != nil {
		return nil, fmt.Errorf("%s is not a PKCS#11 library", path)
	}
	m, table := new(module), new(*[cDecrypt + 1]uintptr)
	if result, _, _ := purego.SyscallN(list, address(m, table)); result != 0 {
		m.pins.Unpin()
		return nil, failed("C_GetFunctionList", result)
	}
	m.functions = *table
	if result := m.call(cInitialize, 0); result != 0 {
		m.pins.Unpin()
		return nil, failed("C_Initialize", result)
	}
	return m, nil
}

func (m *module) close() {
	m.call(cFinalize, 0)
	m.pins.Unpin()
}

// findToken selects by label, because slot numbers change.
func (m *module) findToken(label string) (slot, flags uintptr, err error) {
	count := new(uintptr)
	if result := m.call(cGetSlotList, 1, 0, address(m, count)); result != 0 {
		return 0, 0, failed("C_GetSlotList", result)
	}
	slots := make([]uintptr, *count+1)
	if result := m.call(cGetSlotList, 1, address(m, &slots[0]), address(m, count)); result != 0 {
		return 0, 0, failed("C_GetSlotList", result)
	}
	matches := 0
	for _, candidate := range slots[:*count] {
		info := new(tokenInfo)
		if m.call(cGetTokenInfo, candidate, address(m, info)) == 0 && string(bytes.TrimRight(info.label[:], " \x00")) == label {
			slot, flags, matches = candidate, info.flags, matches+1
		}
	}
	switch matches {
	case 0:
		return 0, 0, fail(exitUnavailable, "no token has the label %q", label)
	case 1:
		return slot, flags, nil
	}
	return 0, 0, fail(exitDenied, "%d tokens have the label %q; give each its own", matches, label)
}

func (m *module) login(label string, pin []byte) error {
	slot, flags, err := m.findToken(label)
	if err != nil {
		return err
	}
	if flags&(ckfUserPINFinalTry|ckfUserPINLocked) != 0 {
		return fail(exitDenied, "the PIN of the token is locked, or one more failure would lock it; log in once with the vendor's tool")
	}
	session := new(uintptr)
	if result := m.call(cOpenSession, slot, ckfSerialSession, 0, 0, address(m, session)); result != 0 {
		return failed("C_OpenSession", result)
	}
	m.session = *session
	switch result := m.call(cLogin, m.session, ckuUser, address(m, &pin[0]), uintptr(len(pin))); {
	case result == 0 || result == ckrUserAlreadyLoggedIn:
		return nil
	case result >= ckrPINIncorrect && result <= ckrPINLenRange:
		return fail(exitWrongPIN, "the token rejected the PIN")
	case result > ckrPINLenRange && result <= ckrPINLocked:
		return fail(exitDenied, "the PIN of the token is expired or locked")
	default:
		return failed("C_Login", result)
	}
}

func (m *module) findKey(label string) (uintptr, error) {
	name := []byte(label + "\x00")
	template := &[3]attribute{
		{ckaClass, pinned(m, new(uintptr(ckoSecretKey))), 8},
		{ckaKeyType, pinned(m, new(uintptr(ckkAES))), 8},
		{ckaLabel, pinned(m, &name[0]), uintptr(len(label))},
	}
	if result := m.call(cFindObjectsInit, m.session, address(m, template), uintptr(len(template))); result != 0 {
		return 0, failed("C_FindObjectsInit", result)
	}
	defer m.call(cFindObjectsFinal, m.session)
	keys, count := new([2]uintptr), new(uintptr)
	switch result := m.call(cFindObjects, m.session, address(m, keys), uintptr(len(keys)), address(m, count)); {
	case result != 0:
		return 0, failed("C_FindObjects", result)
	case *count == 0:
		return 0, fail(exitDenied, "the token has no AES key with the label %q", label)
	case *count > 1:
		return 0, fail(exitDenied, "several AES keys have the label %q; give each its own", label)
	}
	return keys[0], nil
}

// begin starts an operation with AES-GCM. CBC is never used: it does not detect changes.
func (m *module) begin(function int, key uintptr, iv []byte) (result uintptr) {
	params := &gcmParams{iv: pinned(m, &iv[0]), ivSize: ivSize, ivBits: 8 * ivSize, tagBits: 8 * tagSize}
	return m.call(function, m.session, address(m, &attribute{ckmAESGCM, pinned(m, params), unsafe.Sizeof(*params)}), key)
}

func (m *module) transform(function int, input []byte) (output []byte, result uintptr) {
	output = make([]byte, len(input)+2*tagSize)
	size := new(uintptr(len(output)))
	result = m.call(function, m.session, address(m, &input[0]), uintptr(len(input)), address(m, &output[0]), address(m, size))
	return output[:min(*size, uintptr(len(output)))], result
}

func (m *module) encrypt(key uintptr, plaintext []byte) ([]byte, error) {
	iv := make([]byte, ivSize)
	_, _ = rand.Read(iv)
	result := m.begin(cEncryptInit, key, iv)
	if result == ckrMechanismParamInvalid { // some tokens require zeros, and replace them with their own IV
		clear(iv)
		result = m.begin(cEncryptInit, key, iv)
	}
	if result != 0 {
		return nil, failed("C_EncryptInit with AES-GCM", result)
	}
	ciphertext, result := m.transform(cEncrypt, plaintext)
	switch {
	case result != 0:
		return nil, failed("C_Encrypt", result)
	case bytes.Equal(iv, make([]byte, ivSize)):
		return nil, fail(exitDenied, "the token neither accepts an IV nor returns its own")
	}
	return slices.Concat(iv, ciphertext), nil
}

func (m *module) decrypt(key uintptr, wrapped []byte) ([]byte, error) {
	wrongKey := fail(exitWrongKey, "the data was not encrypted by this key")
	if len(wrapped) <= ivSize+tagSize {
		return nil, wrongKey
	}
	if result := m.begin(cDecryptInit, key, wrapped[:ivSize]); result != 0 {
		return nil, failed("C_DecryptInit with AES-GCM", result)
	}
	switch plaintext, result := m.transform(cDecrypt, wrapped[ivSize:]); result {
	case 0:
		return plaintext, nil
	case ckrEncryptedDataInvalid, ckrEncryptedDataLenRange, ckrAEADDecryptFailed, ckrGeneralError, ckrFunctionFailed: // SoftHSM reports a wrong tag as a general error
		return nil, wrongKey
	default:
		return nil, failed("C_Decrypt", result)
	}
}
