package shop;

import java.net.InetSocketAddress;
import org.eclipse.jetty.server.Server;
import org.eclipse.jetty.servlet.ServletContextHandler;
import org.eclipse.jetty.servlet.ServletHolder;
import org.springframework.context.support.ClassPathXmlApplicationContext;
import org.springframework.web.context.support.XmlWebApplicationContext;
import org.springframework.web.servlet.DispatcherServlet;

/** A shop that takes orders, and bills them each hour. */
public class Application {
    public static void main(String[] arguments) throws Exception {
        String command = String.join(" ", arguments);
        if (command.equals("serve")) {
            serve(Integer.parseInt(System.getenv("PORT")));
            return;
        }
        try (var context = new ClassPathXmlApplicationContext("application.xml")) {
            switch (command) {
                case "migrate" -> context.getBean(Migration.class).run();
                case "job" -> context.getBean(BillingJob.class).run();
                default -> throw new IllegalArgumentException("the command must be migrate, job or serve");
            }
        }
    }

    private static void serve(int port) throws Exception {
        var context = new XmlWebApplicationContext();
        context.setConfigLocation("classpath:server.xml");
        var handler = new ServletContextHandler();
        handler.addServlet(new ServletHolder(new DispatcherServlet(context)), "/");
        var server = new Server(new InetSocketAddress("127.0.0.1", port));
        server.setHandler(handler);
        server.start();
        server.join();
    }
}
