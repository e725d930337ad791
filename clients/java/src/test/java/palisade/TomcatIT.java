package palisade;

import static org.junit.Assert.assertEquals;

import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.lang.ref.WeakReference;
import java.net.Proxy;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.FutureTask;
import java.util.logging.Level;
import java.util.logging.Logger;
import org.apache.catalina.core.StandardContext;
import org.apache.catalina.startup.Tomcat;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;
import org.junit.rules.Timeout;

/** Deploys an application with its own copy of the client in Tomcat. */
public class TomcatIT {
    @Rule
    public final Timeout timeout = Timeout.seconds(180);

    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    @Test
    public void undeployLeavesNothingAndStopFinishesRequests() throws Exception {
        try (Palisade client = Palisade.connect();
             var child = new Child(Server.class, "-Dbase=" + folder.getRoot(), "-XX:SoftRefLRUPolicyMSPerMB=0",
                     "--add-opens=java.base/java.lang=ALL-UNNAMED", "--add-opens=java.base/java.io=ALL-UNNAMED",
                     "--add-opens=java.rmi/sun.rmi.transport=ALL-UNNAMED")) {
            child.expect("threads right after close: 0");
            child.expect("collected with close");
            child.expect("collected without close");
            Lock lock = client.lock("tomcat/busy");
            child.process.getOutputStream().close();
            TestCluster.awaitQueue("tomcat/busy", 1);
            child.terminate();
            child.expect("stopping");
            lock.close();
            child.expect("finished tomcat/busy");
            child.process.waitFor();
            assertEquals(0, TestCluster.readLock("tomcat/busy").number("token"));
        }
    }

    /** Takes the lock that the query names. */
    public static final class Application extends HttpServlet {
        private static final long serialVersionUID = 1;
        private static final Palisade CLIENT = Palisade.connect();

        @Override
        protected void doGet(HttpServletRequest request, HttpServletResponse response) throws IOException {
            try (Lock lock = CLIENT.lock(request.getQueryString())) {
                if (lock.name().endsWith("busy")) {
                    System.out.println("finished " + lock.name());
                }
            } catch (InterruptedException interrupted) {
                throw new IOException(interrupted);
            }
        }

        @Override
        public void destroy() {
            if (getServletContext().getContextPath().equals("/closing")) {
                CLIENT.close();
                long threads = Thread.getAllStackTraces().keySet().stream().filter(each -> each.getName().equals("palisade")).count();
                System.out.println("threads right after close: " + threads);
            }
        }
    }

    static final class Server {
        private static final Path BASE = Path.of(System.getProperty("base"));
        private static final Tomcat TOMCAT = new Tomcat();

        public static void main(String[] arguments) throws Exception {
            Logger.getLogger("").setLevel(Level.SEVERE);
            copyClasses();
            TOMCAT.setBaseDir(BASE.toString());
            TOMCAT.setPort(0);
            TOMCAT.getConnector().setProperty("address", "127.0.0.1");
            TOMCAT.getHost();
            TOMCAT.start();
            awaitCollection(deployAndUndeploy("/closing"));
            System.out.println("collected with close");
            awaitCollection(deployAndUndeploy("/careless"));
            System.out.println("collected without close");

            deploy("/closing").setUnloadDelay(60_000);
            Runtime.getRuntime().addShutdownHook(new Thread(new FutureTask<>(() -> {
                // A client that cancels its waiters at the start of the shutdown would have done so after this time.
                Thread.sleep(500);
                System.out.println("stopping");
                TOMCAT.stop();
                return null;
            })));
            System.in.read();
            get("/closing/?tomcat/busy");
        }

        private static WeakReference<ClassLoader> deployAndUndeploy(String path) throws IOException {
            StandardContext application = deploy(path);
            get(path + "/?tomcat/free");
            var loader = new WeakReference<>(application.getLoader().getClassLoader());
            TOMCAT.getHost().removeChild(application);
            return loader;
        }

        // Only the newest releases of Tomcat have the replacement of addServletMappingDecoded.
        @SuppressWarnings("deprecation")
        private static StandardContext deploy(String path) {
            var application = (StandardContext) TOMCAT.addContext(path, BASE.resolve("app").toString());
            Tomcat.addServlet(application, "locks", Application.class.getName());
            application.addServletMappingDecoded("/", "locks");
            return application;
        }

        private static void get(String path) throws IOException {
            var url = URI.create("http://127.0.0.1:" + TOMCAT.getConnector().getLocalPort() + path).toURL();
            url.openConnection(Proxy.NO_PROXY).getInputStream().close();
        }

        private static void awaitCollection(WeakReference<ClassLoader> loader) throws InterruptedException {
            for (int tries = 0; !loader.refersTo(null); tries++) {
                if (tries == 100) {
                    System.out.println("the class loader stays");
                    return;
                }
                Thread.sleep(300);
                System.gc();
            }
        }

        private static void copyClasses() throws Exception {
            Path source = Path.of(Palisade.class.getResource("Palisade.class").toURI()).getParent();
            Path target = Files.createDirectories(BASE.resolve("app/WEB-INF/classes/palisade"));
            try (var files = Files.list(source)) {
                for (Path file : files.toList()) {
                    Files.copy(file, target.resolve(file.getFileName()));
                }
            }
        }
    }
}
