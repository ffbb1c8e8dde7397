// Command judges reads what a sink has sent with the parsers of other projects, and prints the body
// of each event. It is a module of its own, so that they are no dependencies of Conclave.
package main

import (
	"fmt"
	"io"
	"log"
	"os"

	syslog "github.com/leodido/go-syslog/v4"
	"github.com/leodido/go-syslog/v4/octetcounting"
	"github.com/leodido/go-syslog/v4/rfc5424"
	"go.opentelemetry.io/collector/pdata/plog"
)

func main() {
	if os.Args[1] == "syslog" {
		readSyslog()
	} else {
		readOTLP()
	}
}

func readSyslog() {
	octetcounting.NewParser(syslog.WithMaxMessageLength(1<<16), syslog.WithListener(func(r *syslog.Result) {
		if r.Error != nil {
			log.Fatal(r.Error)
		}
		m := r.Message.(*rfc5424.SyslogMessage)
		if m.Timestamp == nil || *m.Hostname != "n1" || *m.Appname != "conclave" || *m.Facility != 4 || m.StructuredData != nil {
			log.Fatalf("wrong header: %+v", m)
		}
		fmt.Println(*m.Message)
	})).Parse(os.Stdin)
}

func readOTLP() {
	request, err := io.ReadAll(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	logs, err := new(plog.ProtoUnmarshaler).UnmarshalLogs(request)
	if err != nil {
		log.Fatal(err)
	}
	for _, resource := range logs.ResourceLogs().All() {
		service, _ := resource.Resource().Attributes().Get("service.name")
		for _, scope := range resource.ScopeLogs().All() {
			for _, r := range scope.LogRecords().All() {
				_, identified := r.Attributes().Get("log.record.uid")
				if service.Str() != "conclave" || !identified || r.Timestamp() == 0 || r.ObservedTimestamp() < r.Timestamp() || r.SeverityNumber() < plog.SeverityNumberInfo {
					log.Fatalf("incomplete record: %s", r.Body().Str())
				}
				fmt.Println(r.Body().Str())
			}
		}
	}
}
