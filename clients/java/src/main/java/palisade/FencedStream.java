package palisade;

import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.sql.SQLException;

/** A stream into a large object. Each call is work, because the stream can outlive the transaction that has opened it. */
final class FencedStream extends OutputStream {
    private interface Write {
        void run() throws IOException;
    }

    private final OutputStream target;
    private final Gate gate;
    private boolean isClosed;

    FencedStream(OutputStream target, Gate gate) {
        this.target = target;
        this.gate = gate;
    }

    @Override
    public void write(int value) throws IOException {
        run(() -> target.write(value));
    }

    @Override
    public void write(byte[] bytes, int offset, int length) throws IOException {
        run(() -> target.write(bytes, offset, length));
    }

    @Override
    public void flush() throws IOException {
        run(target::flush);
    }

    @Override
    public void close() throws IOException {
        if (!isClosed) {
            isClosed = true;
            run(target::close);
        }
    }

    private void run(Write write) throws IOException {
        try {
            gate.exclusively(() -> gate.write(() -> unchecked(write)));
        } catch (SQLException error) {
            throw new IOException(error);
        } catch (UncheckedIOException error) {
            throw error.getCause();
        }
    }

    private static Object unchecked(Write write) {
        try {
            write.run();
            return null;
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
