// A job that knows nothing of Palisade. It sends one statement to PostgreSQL as libpq would, with the settings in PGHOST and PGOPTIONS.

#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static FILE *to, *from;

static void send_message(const char *kind, const char *body, size_t size) {
    uint32_t length = htonl(size + 4);
    fputs(kind, to);
    fwrite(&length, 4, 1, to);
    fwrite(body, size, 1, to);
    fflush(to);
}

// Reads until the server is ready for a query. Prints an error, and exits.
static void wait_until_ready(void) {
    static char body[65536];
    for (int kind = 0; kind != 'Z';) {
        uint32_t length = 0;
        kind = fgetc(from);
        if (fread(&length, 4, 1, from) != 1 || ntohl(length) > sizeof body) exit(2);
        size_t size = fread(body, 1, ntohl(length) - 4, from);
        if (kind == 'E') {
            fwrite(body, size, 1, stderr);
            exit(1);
        }
    }
}

int main(int count, char **arguments) {
    struct addrinfo *server;
    if (count != 2 || getaddrinfo(getenv("PGHOST"), "5432", NULL, &server) != 0) return 2;
    int connection = socket(server->ai_family, SOCK_STREAM, 0);
    if (connect(connection, server->ai_addr, server->ai_addrlen) != 0) return 2;
    to = fdopen(connection, "w");
    from = fdopen(connection, "r");

    static char start[65536] = "\0\3\0\0user\0postgres\0options";
    size_t size = sizeof "\0\3\0\0user\0postgres\0options";
    const char *options = getenv("PGOPTIONS");
    size += snprintf(start + size, sizeof start / 2, "%s", options ? options : "") + 2;
    send_message("", start, size);
    wait_until_ready();
    send_message("Q", arguments[1], strlen(arguments[1]) + 1);
    wait_until_ready();
}
