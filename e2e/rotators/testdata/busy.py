"""A client that queries each database URL through a pool, and logs like the one in busy_test.go."""

import os
import signal
import sys
import threading

import sqlalchemy

stopped = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopped.set())
urls = [os.environ[name] for name in ("DATABASE_URL", "DIRECT_URL", "REPLICA_URL") if name in os.environ]
engines = [sqlalchemy.create_engine(url.replace("mysql://", "mysql+pymysql://"), pool_recycle=1) for url in urls]
with open(sys.argv[1], "a", buffering=1) as log:
    while not stopped.wait(0.1):
        for engine in engines:
            try:
                with engine.connect() as connection:
                    connection.execute(sqlalchemy.text("SELECT count(*) FROM orders"))
                log.write("ok python\n")
            except sqlalchemy.exc.DBAPIError as error:
                log.write("failed python: " + " ".join(str(error.orig).split()) + "\n")
