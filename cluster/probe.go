package cluster

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"time"
)

// probe is the protocol by which members ask each other small questions, one at a time on a stream.
// Question and answer are frames of one size, big-endian:
//
//	0  kind     1  flags    2  health   4  network  8  seq      16 term     24 index
//	32 time     40 wall     48 check    56 digest   (88 bytes)
const (
	probe     = "conclave-pulse/1"
	frameSize = 88
)

// What a frame asks.
const (
	askTerm uint8 = iota + 1 // leader to voter: which term is it?
	askBeat                  // leader to member: the same, and how are you?
	askRead                  // follower to leader: which index must a read see?
)

// Flags of questions (the first two) and answers.
const (
	flagJudged  uint8 = 1 << iota // the other flags of the question tell how the digests compare
	flagDiffers                   // the state of the one who is asked differs from that of a majority
	flagSplit                     // no majority of equal states
	flagReady                     // may lead
	flagLeads                     // leads, as far as it knows
	flagGranted                   // index and time are a barrier
	flagAlarmed                   // has alarms that the one who asks may not know of
	flagFull                      // has no room for writes on its disk
)

// Bits of health, in the response to askBeat.
const (
	healthStalled     uint8 = 1 << iota // its disk is stalled
	healthUnavailable                   // it is unsealed, but its reads fail
	healthSlow                          // see fitness.SlowSync
	healthFast                          // its latest sync of the Raft log took at most fitness.FastSync
	healthYielded                       // see fitness.YieldTime
)

type frame struct {
	kind, flags uint8
	health      uint8
	seq         uint64 // the answer repeats it
	term        uint64
	index       uint64 // askRead: the barrier; askBeat: the newest entry, and in questions see tellAge
	time        int64  // cluster time in Unix nanoseconds; 0 when not known
	wall        int64  // clock of the machine; in questions of askBeat see tellAge
	check       uint64 // a checkpoint of the state, and its digest
	digest      [32]byte
	// In an askBeat request, network is the longest round trip between voters, in microseconds. In
	// the response, bit i is set if the member cannot connect to voter i of Raft's configuration.
	network uint32
}

func (f *frame) put(b *[frameSize]byte) {
	b[0], b[1], b[2] = f.kind, f.flags, f.health
	binary.BigEndian.PutUint32(b[4:], f.network)
	for i, v := range [...]uint64{f.seq, f.term, f.index, uint64(f.time), uint64(f.wall), f.check} {
		binary.BigEndian.PutUint64(b[8+8*i:], v)
	}
	copy(b[56:], f.digest[:])
}

func (f *frame) get(b *[frameSize]byte) {
	f.kind, f.flags, f.health, f.network = b[0], b[1], b[2], binary.BigEndian.Uint32(b[4:])
	var v [6]uint64
	for i := range v {
		v[i] = binary.BigEndian.Uint64(b[8+8*i:])
	}
	f.seq, f.term, f.index, f.time, f.wall, f.check = v[0], v[1], v[2], int64(v[3]), int64(v[4]), v[5]
	copy(f.digest[:], b[56:])
}

const (
	// dialWithin is enough for the three round trips of a new stream between any two places, and
	// for a packet that is lost.
	dialWithin = 5 * time.Second
	// answerWithin is how long an answer may take at most, and half of it at least.
	answerWithin = 2 * time.Second
)

var errOutOfStep = errors.New("the response does not match the probe")

// line is a stream on which one goroutine asks a member one question at a time. It opens the stream
// when there is none.
type line struct {
	network Network
	peer    string
	within  time.Duration // how long it may take to open the stream; zero: dialWithin
	conn    net.Conn
	forget  func() bool
	until   time.Time
	sent    time.Time // when the last question was sent
	buf     [frameSize]byte
}

// ask returns the answer to q. When ctx ends, an answer that is awaited will not come.
func (l *line) ask(ctx context.Context, q *frame) (a frame, err error) {
	if l.conn == nil {
		if err := l.dial(ctx); err != nil {
			return a, err
		}
	}
	if l.sent = time.Now(); l.until.Sub(l.sent) < answerWithin/2 {
		l.until = l.sent.Add(answerWithin)
		_ = l.conn.SetDeadline(l.until)
	}
	q.put(&l.buf)
	if _, err = l.conn.Write(l.buf[:]); err == nil {
		_, err = io.ReadFull(l.conn, l.buf[:])
	}
	if err == nil {
		if a.get(&l.buf); a.seq != q.seq {
			err = errOutOfStep
		}
	}
	if err != nil {
		l.hangUp()
	}
	return a, err
}

func (l *line) dial(ctx context.Context) error {
	soon, cancel := context.WithTimeout(ctx, cmp.Or(l.within, dialWithin))
	defer cancel()
	conn, err := l.network.Dial(soon, l.peer, probe)
	if err != nil {
		return err
	}
	l.conn, l.until = conn, time.Time{}
	l.forget = context.AfterFunc(ctx, func() { _ = conn.Close() })
	return nil
}

func (l *line) hangUp() {
	if l.conn != nil {
		l.forget()
		_ = l.conn.Close()
		l.conn = nil
	}
}
