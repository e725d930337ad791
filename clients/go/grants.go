// This file reads the usual response to a batch, or else the grants at the start of a response. encoding/json needs several
// times as long, and the next batch waits meanwhile.

package palisade

import (
	"bytes"
	"encoding/json"
)

const (
	grantsStart = `{"granted":[`
	// digitsMax keeps a number within an int64.
	digitsMax = 18
)

// unmarshalResponse has the same result as json.Unmarshal. It is faster if the grants have exactly the form in which nodes write them.
func unmarshalResponse(content []byte, reply *response) error {
	grants, rest, ok := cutGrants(content)
	if !ok {
		return json.Unmarshal(content, reply)
	}
	if usual, ok := readUsualEnd(rest); ok {
		usual.Granted, usual.sent = grants, reply.sent
		*reply = usual
		return nil
	}
	err := json.Unmarshal(append([]byte(grantsStart), rest...), reply)
	reply.Granted = grants
	return err
}

// cutGrants returns the grants of a batch, and the text from the bracket that ends their list.
func cutGrants(content []byte) (grants []grant, rest []byte, ok bool) {
	reader := grantReader{rest: content}
	grants = readList(&reader, grantsStart, reader.grant)
	return grants, reader.rest, !reader.hasFailed
}

// readUsualEnd reads what follows the grants if no request of the batch has queued or failed.
func readUsualEnd(text []byte) (reply response, ok bool) {
	reader := grantReader{rest: text}
	reply.Queued, reply.Failed = []grant{}, []requestFailure{}
	reply.SafeMs = reader.number(`],"queued":[],"failed":[],"safe_ms":`)
	reply.RenewMs = reader.number(`,"renew_ms":`)
	reader.expect(`,"addresses":{"leader":`)
	reply.Addresses = &addresses{Leader: reader.quoted()}
	reply.Addresses.Members = readList(&reader, `,"members":[`, reader.quoted)
	reply.Addresses.TokenBase = reader.number(`],"token_base":`)
	reply.AfterRelease = readList(&reader, `},"after_release":[`, func() int64 { return reader.number("") })
	return reply, !reader.hasFailed && string(reader.rest) == "]}\n"
}

// readList reads the items of a list, up to its closing bracket.
func readList[T any](r *grantReader, prefix string, readItem func() T) []T {
	items := []T{}
	r.expect(prefix)
	for !r.hasFailed && !bytes.HasPrefix(r.rest, []byte("]")) {
		if len(items) > 0 {
			r.expect(",")
		}
		items = append(items, readItem())
	}
	return items
}

// A grantReader reads from the start of rest. Its results mean nothing once it has failed.
type grantReader struct {
	rest      []byte
	hasFailed bool
}

func (r *grantReader) grant() (read grant) {
	read.Number = r.number(`{"number":`)
	read.Index = r.number(`,"index":`)
	read.Token = r.number(`,"token":`)
	read.Slot = int(r.number(`,"slot":`))
	read.Sequencer = r.plainText(`,"sequencer":"`)
	r.expect(`"}`)
	return read
}

func (r *grantReader) expect(text string) {
	if len(r.rest) < len(text) || string(r.rest[:len(text)]) != text {
		r.hasFailed = true
		return
	}
	r.rest = r.rest[len(text):]
}

func (r *grantReader) number(prefix string) (number int64) {
	r.expect(prefix)
	digits := r.takeRange('0', '9')
	if len(digits) == 0 || len(digits) > digitsMax || len(digits) > 1 && digits[0] == '0' {
		r.hasFailed = true
	}
	for _, digit := range digits {
		number = number*10 + int64(digit-'0')
	}
	return number
}

func (r *grantReader) quoted() string {
	text := r.plainText(`"`)
	r.expect(`"`)
	return text
}

// plainText reads ASCII without quotes and escapes.
func (r *grantReader) plainText(prefix string) string {
	r.expect(prefix)
	text := r.takeRange('"'+1, '~')
	if bytes.IndexByte(text, '\\') >= 0 {
		r.hasFailed = true
	}
	return string(text)
}

// takeRange reads bytes while they are between low and high.
func (r *grantReader) takeRange(low, high byte) []byte {
	text, length := r.rest, 0
	for length < len(text) && low <= text[length] && text[length] <= high {
		length++
	}
	r.rest = text[length:]
	return text[:length]
}
